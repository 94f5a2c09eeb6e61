package protocol

import (
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// node runs the chain on one simulated machine. It combines the production replication core with a simulated driver,
// and implements raftifytest.Application.
type node struct {
	*raftifytest.Node

	s    *sim
	i    int
	disk diskImage
	// afterCrash is set when a failed fsync was retried and seemed to succeed (schedule 16). A crash then restores this
	// image and loses all later writes.
	afterCrash *diskImage
	// blocksLost makes the network drop this node's outgoing packets that contain blocks.
	blocksLost bool
	// starved makes the network drop this node's incoming packets that contain blocks.
	starved bool
	// fitness is the node's fitness to lead. It survives restarts.
	fitness core.Fitness
	// program is the set of ledger versions in the node's binary.
	program program
	// backup is a stale copy of the disk, or nil.
	backup *diskImage
	// refused is the height of the last block that this process has refused, and refusedIn is the term in which it did.
	refused   block.Height
	refusedIn core.Term
	// recorder is nil unless Options.Recording is set.
	recorder *recorder

	gen   int // incremented by each start and stop; callbacks of an older process are ignored
	ch    *replication.Chain
	shown core.HighWaterMark // position and term shown to other nodes, as of the last step

	queued         replication.Position // position after all queued writes
	beforeTakeover replication.Position // queued position before the takeover's record
	cert           replication.CommitRecord
	signed         block.Height
	signer         replication.Ref // latest signed block, stored with the next write

	exec             executor
	pool             [maxAccounts][]uint64
	submissions      submissions
	building         bool
	fetchingSnapshot bool
	rounds           []round
	waits            []wait
}

// recordingHook passes election results to the checker before the chain receives them.
type recordingHook struct {
	*replication.Chain
	n *node
}

func (r recordingHook) Elected(now core.Instant, term core.Term, reports []core.Report) {
	if 2*len(reports) > len(r.n.s.nodes)+2 {
		r.n.s.reached("further votes counted")
	}
	r.n.s.chk.Elected(r.n.ID, term, reports)
	if r.n.s.Tracing() {
		r.n.s.Tracef("%s has the reports %v", r.n.ID, r.n.s.chk.elected[term].reports)
	}
	r.Chain.Elected(now, term, reports)
}

// Open implements raftifytest.Application.
func (n *node) Open(now core.Instant) core.Hook {
	s := n.s
	im := &n.disk
	n.refused = 0
	s.chk.Started(n.ID, n.Inc(), im.promisedPosition(), im.commit.Ref)
	ch, err := replication.New(replication.Options{
		ID: n.ID, Inc: n.Inc(), Reader: im, Synced: im.synced, Tip: im.tip(), Commit: im.commit,
		PromisedPosition: im.promised, BlocksAboveTip: im.aboveGap,
		MinElection: s.tm.MinElection, MaxInflight: s.set.inflight, KeepEntries: s.set.keep, CodeAfter: n.codeAfter,
		Now: now,
	})
	if err != nil {
		panic(fmt.Sprintf("protocol: start %s: %v", n.ID, err))
	}
	n.recorder.started()
	n.ch = ch
	n.gen++
	n.queued = replication.Position{SyncedTerm: im.synced, Tip: im.tip()}
	n.cert = im.commit
	n.signed = im.signer.Height
	s.Tracef("%s opens the chain (%d, %v), commit %v", n.ID, im.synced, im.tip(), im.commit.Ref)
	return recordingHook{ch, n}
}

// Started implements raftifytest.Application.
func (n *node) Started() {
	n.exec = executor{
		slow: n.exec.slow, corrupted: n.exec.corrupted && n.exec.sticky, sticky: n.exec.sticky,
		known: map[block.Hash]bool{},
	}
	if n.s.opt.OnStart != nil {
		n.s.opt.OnStart(n.ID, n.Core(), n.ch)
	}
	n.After(0, func(now core.Instant) {
		n.ch.Observe(now, n.Core().Status())
		n.Core().SetFitness(now, n.reportedFitness())
		n.Core().Process(now)
	})
	n.forward(n.gen)
	n.startSubmissions()
	n.s.reconnect(n)
}

// Stopped implements raftifytest.Application.
func (n *node) Stopped() {
	n.recorder.stopped()
	n.gen++
	n.signer = replication.Ref{}
	n.pool = [maxAccounts][]uint64{}
	n.building = false
	n.fetchingSnapshot = false
	n.rounds = nil
	n.waits = nil
	n.Clock.Suspend(n.s.Now(), false)
	if n.afterCrash != nil {
		n.disk = *n.afterCrash
		n.afterCrash = nil
	}
}

// start starts the process if it is stopped.
func (n *node) start() {
	if n.s.Err() == nil {
		n.s.Start(n.ID)
	}
}

// stop crashes the process. Only the first keep of its unsynced writes survive.
func (n *node) stop(keep int) { n.s.CrashKeeping(n.ID, keep) }

// Ready implements raftifytest.Application. As in the real driver, the chain's writes enter the queue before its
// messages are sent.
func (n *node) Ready(now core.Instant, rd core.Ready) (more bool) {
	if len(n.rounds) > 0 && (n.Status.Role != core.RoleLeader || n.Status.Term != n.rounds[0].term) {
		n.rounds = nil
		n.s.reached("read lost its leader")
	}
	n.recorder.electionOutput(rd)
	cr := n.ch.Ready()
	for i := range cr.Writes {
		n.write(&cr.Writes[i])
	}
	for i := range rd.Messages {
		n.s.chk.Election(&rd.Messages[i])
	}
	for _, e := range rd.Events {
		n.electionEvent(e)
	}
	for _, e := range cr.Events {
		n.chainEvent(now, e)
	}
	n.sendChain(cr.Messages)
	for _, x := range cr.Execs {
		n.exec.request(n, x.Block)
	}
	for _, f := range cr.Fetches {
		n.fetch(f)
	}
	return n.ch.HasReady()
}

// EndTurn implements raftifytest.Application.
func (n *node) EndTurn() {
	if n.Status.Backoff > 0 {
		n.s.reached("back-off")
	}
	if n.Status.Lease.Valid {
		n.s.reached("lease")
	}
	n.serveWaits()
	n.s.chk.CommitOf(n.ID, n.Inc(), n.ch.Commit())
	n.checkHighWaterMark()
}

// checkHighWaterMark checks that the node's state covers every term and position that it has shown to other nodes,
// even before a restart. Otherwise the other nodes would reject it as a stale copy (R3).
func (n *node) checkHighWaterMark() {
	if n.s.Checker.IsStaleCopy(n.Inc()) {
		return
	}
	shown := n.Core().HighWaterMark()
	before := n.shown
	before.Boot, before.Session = 0, 0 // ignore these fields, so that we compare across restarts
	if reason := shown.StaleReason(before); reason != "" {
		n.s.violate("I4: %s has less than it has shown: %s", n.ID, reason)
	}
	n.shown = shown
}

func (n *node) write(w *replication.Write) {
	s := n.s
	if s.Tracing() {
		s.Tracef("%s %s", n.ID, describeWrite(w))
	}
	for _, b := range w.Append {
		s.chk.Block(b)
		n.checkAppended(b)
	}
	if w.Commit != nil {
		s.chk.Certified(n.ID, *w.Commit)
		n.cert = *w.Commit
	}
	n.countWrite(w)
	if w.Synced != nil {
		if n.Status.Role == core.RoleLeader {
			n.beforeTakeover = n.queued
		}
		n.queued.SyncedTerm = *w.Synced
	}
	if w.Cut != nil {
		if r, ok := s.led.at(n.queued.Tip, *w.Cut); ok {
			n.queued.Tip = r
		}
	}
	if b := w.Install; b != nil {
		n.queued.Tip = replication.Ref{Height: b.Header.Height, Hash: b.Hash()}
	}
	if k := len(w.Append); k > 0 {
		n.queued.Tip = replication.Ref{Height: w.Append[k-1].Header.Height, Hash: w.Append[k-1].Hash()}
	}
	n.recorder.chainQueued(w)
	n.Disk.Write(&record{n: n, w: w, signer: n.signer})
	n.signer = replication.Ref{}
}

func (n *node) countWrite(w *replication.Write) {
	s := n.s
	lead := n.Status.Role == core.RoleLeader
	if w.Synced != nil && lead && len(w.Append) > 0 {
		s.reached("takeover with fetched bodies")
	}
	if w.Synced != nil && lead && w.Cut != nil {
		s.reached("winner cut its own tail")
	}
	if w.Synced != nil && !lead && w.Cut != nil {
		s.reached("follower cut its own tail")
	}
	if w.Synced != nil && !lead && n.Status.Leader == "" {
		s.reached("R11 sync without a leader")
	}
	if w.Synced != nil && !lead && *w.Synced < n.Status.Term {
		s.reached("R11 sync to an older term")
	}
	if w.Cut != nil && w.Synced == nil {
		s.reached("nack cut")
	}
}

func (n *node) sendChain(ms []replication.Message) {
	for i := range ms {
		m := ms[i]
		if !n.ch.FillHeader(n.Core().Header(m.To), &m) {
			n.s.reached("message of an old term held back")
			continue
		}
		n.recorder.chainMessage(m)
		n.s.chk.Chain(m)
		if m.Resend {
			n.s.reached("follower asked to resend")
		}
		n.s.send(&packet{from: n, to: n.s.byID[m.To], ch: &m})
	}
}

func (n *node) electionEvent(e core.Event) {
	s := n.s
	switch e.Kind {
	case core.EventRound:
		n.roundDone(e.Seq)
	case core.EventElected:
		s.reached("elected")
	case core.EventStepDown:
		if e.Term == n.Status.Term {
			s.reached("step down: " + eventCategory(e.Detail))
		}
	case core.EventTerm:
		if e.Detail == "learned of the term" {
			s.reached("certificate of an unknown term")
		}
	case core.EventAlarm:
		s.chk.alarm(n.ID, e.Detail)
	default: // visible in the trace only
	}
}

// eventCategory removes the variable part of an event text, so that events of one kind share a counter.
func eventCategory(detail string) string {
	if k := strings.Index(detail, " from "); k > 0 {
		return detail[:k]
	}
	return detail
}

func (n *node) chainEvent(now core.Instant, e replication.Event) {
	s := n.s
	if s.Tracing() {
		s.Tracef("%s chain: %v %v T%d %s", n.ID, e.Kind, e.Ref, e.CTerm, e.Detail)
	}
	switch e.Kind {
	case replication.EventTakeover:
		s.chk.Takeover(n.ID, e.CTerm, e.Ref, n.beforeTakeover)
	case replication.EventRepaired:
		s.reached("rotten chain repaired or superseded")
	case replication.EventSnapshotInstalled:
		n.snapshotInstalled(e)
		n.Core().SetFitness(now, n.reportedFitness())
	case replication.EventVoterChainSkipped:
		n.s.reached("unavailable voter chain skipped")
	case replication.EventPruned:
		s.reached("missing blocks are pruned")
		s.After(0, n.fetchSnapshot)
	case replication.EventCommitted:
		n.recorder.committed(e.CTerm, e.Ref)
		s.chk.Committed(n.ID, e.Ref, e.CTerm)
		n.sign(e.Ref, e.CTerm)
		n.finalize()
		n.Core().SetFitness(now, n.reportedFitness())
	case replication.EventTip:
		n.tryBuild(now)
	case replication.EventAlarm:
		s.reached("alarm")
		s.chk.alarm(n.ID, e.Detail)
	case replication.EventNacked:
		s.reached("nack")
		n.refusedIn, n.refused = n.Durable().Term, e.Ref.Height
	case replication.EventAppended, replication.EventCut, replication.EventSynced, replication.EventNotReproduced:
	}
}

// sign makes the leader sign all newly committed heights in order (R12). Here the other nodes get the signatures
// instantly; package sim tests how they are distributed. The latest signature is recorded on disk with the next write.
func (n *node) sign(ref replication.Ref, cterm core.Term) {
	s := n.s
	if rec := n.disk.signer; rec != (replication.Ref{}) && int(rec.Height) < len(n.disk.blocks) &&
		!n.held(&n.disk, rec) {
		s.violate("I10: %s signed %v and no longer holds it", n.ID, rec)
	}
	count := n.Status.Role == core.RoleLeader && cterm == n.Status.Term
	for h := n.signed + 1; h <= ref.Height; h++ {
		r, ok := s.led.at(ref, h)
		if !ok {
			s.violate("I8: chain of %v has no block %d", ref, h)
			return
		}
		if s.set.members == nil {
			s.chk.Durable(n.ID, r, s.holders(r), len(s.nodes))
		} else if count {
			// Disks may be replaced in this run, so count acknowledgements rather than inspecting the disks.
			holders, voters := s.durableOn(n, n.Status.DurableCfg, cterm, h)
			s.chk.Durable(n.ID, r, holders, voters)
		}
		if n.ch.MaySign(r) {
			n.recorder.signed(r)
			s.chk.Signed(n.ID, n.Status.Term, r)
		}
	}
	n.signed = max(n.signed, ref.Height)
	n.signer = ref
}

func (n *node) String() string {
	return fmt.Sprintf("%s up=%v paused=%v %v T%d leader=%q tip %v commit %v", n.ID, n.Up(), n.Paused(), n.Status.Role,
		n.Status.Term, n.Status.Leader, n.ch.Tip(), n.ch.Commit())
}
