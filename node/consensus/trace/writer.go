package trace

import (
	"bytes"
	"encoding/json"
	"io"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Writer writes the trace of one process. Any goroutine may call its methods, also on a nil *Writer, where they do
// nothing. Lines stay in memory until Flush.
type Writer struct {
	to    io.Writer
	log   zerolog.Logger
	clock func() int64 // shared by the traces that are merged
	since func(now core.Instant, at int64) int64

	mu     sync.Mutex
	buf    bytes.Buffer
	enc    *json.Encoder
	failed bool

	// The last values written, so that unchanged ones are not repeated.
	sentTerms map[core.MessageType]core.Term
	commit    replication.Ref
	lease     reportedLease
}

type reportedLease struct {
	term  core.Term
	until int64
}

// New returns a Writer to w, which should pass each Write to the system at once. It logs the first error of w and then
// writes nothing more.
func New(w io.Writer, log zerolog.Logger) *Writer {
	t := &Writer{to: w, log: log, clock: monotonic, since: elapsed, sentTerms: map[core.MessageType]core.Term{}}
	t.enc = json.NewEncoder(&t.buf)
	t.enc.SetEscapeHTML(false)
	return t
}

// SetClock replaces the clock of the lines, which all traces of a cluster must share. since returns the time from a
// reading of the node's own clocks to now. Call it before the first line.
func (tw *Writer) SetClock(now func() int64, since func(core.Instant) time.Duration) {
	tw.clock, tw.since = now, func(i core.Instant, _ int64) int64 { return max(int64(since(i)), 0) }
}

// add adds a line. The caller holds mu.
func (tw *Writer) add(e Event) {
	if tw.failed {
		return
	}
	e.At = tw.clock()
	if err := tw.enc.Encode(e); err != nil {
		tw.failed = true
		tw.log.Error().Err(err).Msg("the trace ends here after a write error")
	}
}

// Flush writes all lines. Call it before any of the recorded actions can have an effect.
func (tw *Writer) Flush() {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if tw.buf.Len() == 0 {
		return
	}
	if !tw.failed {
		if _, err := tw.to.Write(tw.buf.Bytes()); err != nil {
			tw.failed = true
			tw.log.Error().Err(err).Msg("the trace ends here after a write error")
		}
	}
	tw.buf.Reset()
}

// Start records the durable state at startup.
func (tw *Writer) Start(id core.NodeID, s core.Status, synced core.Term, tip, commit replication.Ref) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	inc := Inc(s.Inc)
	tw.add(Event{
		Kind: KindStart, Node: id, Inc: &inc, Boot: s.Boot, Term: s.Term, Vote: voteText(s.Vote), Cfg: newConfig(s.Cfg),
		Synced: &synced, Ref: NewRef(tip), Commit: NewRef(commit),
	})
	tw.commit = commit
}

// Election records the actions of the election core. If they include a hard state, it calls Flush, as Chain does.
func (tw *Writer) Election(rd core.Ready) {
	if tw == nil {
		return
	}
	if rd.HardState != nil {
		defer tw.Flush()
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if hs := rd.HardState; hs != nil {
		tw.add(Event{Kind: KindHard, Boot: hs.Boot, Term: hs.Term, Vote: voteText(hs.Vote), Cfg: newConfig(hs.Cfg)})
	}
	for i := range rd.Messages {
		m := &rd.Messages[i]
		e := Event{Kind: KindSend, Type: m.Type.String(), To: m.To, Term: m.Term, OK: m.OK}
		switch {
		case m.Type == core.MsgVote:
		case m.Type == core.MsgVoteResp && m.OK:
			e.Position = newPosition("", m.Attachment)
		case m.Type == core.MsgPreVote || m.Type == core.MsgPreVoteResp || tw.sentTerms[m.Type] >= m.Term:
			continue
		}
		tw.sentTerms[m.Type] = max(tw.sentTerms[m.Type], m.Term)
		tw.add(e)
	}
	for _, e := range rd.Events {
		if e.Kind == core.EventAlarm {
			tw.add(Event{Kind: KindAlarm, Term: e.Term, To: e.Peer, Text: e.Detail})
		}
	}
}

// Elected records that a majority elected this node, with the votes' positions.
func (tw *Writer) Elected(term core.Term, reports []core.Report) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	e := Event{Kind: KindElected, Term: term}
	for _, r := range reports {
		if rep := newPosition(r.From, r.Attachment); rep != nil {
			e.Positions = append(e.Positions, *rep)
		}
	}
	tw.add(e)
}

// Chain records the actions of the replication core, in the order in which the simulator's checker expects them. id is
// this node's id. Messages are recorded by Message when they are sent.
//
// If the actions include a write, Chain calls Flush. The store writes on a goroutine of its own, so a killed process
// could otherwise leave a block on its disk that no trace has.
func (tw *Writer) Chain(id core.NodeID, lead bool, r *replication.Ready) {
	if tw == nil {
		return
	}
	if len(r.Writes) > 0 {
		defer tw.Flush()
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	for i := range r.Writes {
		tw.write(id, lead, &r.Writes[i])
	}
	for _, e := range r.Events {
		switch e.Kind {
		case replication.EventTakeover:
			tw.add(Event{Kind: KindTakeover, Term: e.CTerm, Ref: NewRef(e.Ref)})
		case replication.EventCommitted, replication.EventSnapshotInstalled:
			tw.add(Event{Kind: KindCommitted, Term: e.CTerm, Ref: NewRef(e.Ref)})
		case replication.EventAlarm:
			tw.add(Event{Kind: KindAlarm, Text: e.Detail})
		default: // the writes contain the others
		}
	}
}

func (tw *Writer) write(id core.NodeID, lead bool, w *replication.Write) {
	e := Event{Kind: KindWrite, Seq: w.Seq, Lead: lead, Cut: w.Cut, Synced: w.Synced}
	if w.Install != nil {
		e.Install = &Ref{w.Install.Header.Height, w.Install.Hash()}
	}
	for _, b := range w.Append {
		ref := Ref{b.Header.Height, b.Hash()}
		if b.Header.Proposer == string(id) {
			tw.add(Event{Kind: KindBlock, Ref: &ref, Body: b.Encode()})
		}
		e.Append = append(e.Append, ref)
	}
	if c := w.Commit; c != nil {
		e.Commit = NewRef(c.Ref)
		e.CTerm = c.CTerm
		e.From = c.From
	}
	tw.add(e)
}

// Message records that a message of the chain layer is sent.
func (tw *Writer) Message(m *replication.Message) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	switch m.Type {
	case replication.MsgProp:
		tw.add(Event{Kind: KindProp, To: m.To, Term: m.Term, Ref: &Ref{m.Block.Header.Height, m.Block.Hash()}})
	case replication.MsgAck:
		tw.add(Event{Kind: KindAck, To: m.To, Term: m.Term, Ref: NewRef(m.Ref)})
	default: // the checker only needs their effects
	}
}

// Durable records that the writes up to seq are durable.
func (tw *Writer) Durable(seq uint64) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	tw.add(Event{Kind: KindDurable, Seq: seq})
}

// Stepped records the state after a step: the newest commit, and the lease at now.
func (tw *Writer) Stepped(now core.Instant, l core.Lease, commit replication.Ref) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if commit != tw.commit {
		tw.commit = commit
		tw.add(Event{Kind: KindCommit, Ref: NewRef(commit)})
	}
	at := tw.clock()
	left := max(int64(l.Left(now))-tw.since(now, at), 0) // the process may have been paused since now
	switch until := at + left; {
	case left == 0 && tw.lease.until > at, left > 0 && l.Term != tw.lease.term:
		tw.lease = reportedLease{l.Term, until}
	case left > 0 && until > tw.lease.until+int64(minLeaseGrowth):
		tw.lease.until = until
	default:
		return
	}
	tw.add(Event{Kind: KindLease, Term: l.Term, Left: left})
}

// minLeaseGrowth is the smallest extension of a lease that is recorded. It exceeds the time between two reads of the
// clocks.
const minLeaseGrowth = 100 * time.Microsecond

// Signed records that the node signed a block, and calls Flush.
func (tw *Writer) Signed(height block.Height, hash block.Hash) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	tw.add(Event{Kind: KindSigned, Ref: &Ref{height, hash}})
	tw.mu.Unlock()
	tw.Flush()
}
