package protocol

import (
	"io"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Options configure a run. The zero value gives a normal run.
type Options struct {
	// Trace, if not nil, receives one readable line for each event.
	Trace io.Writer
	// OnStart is called for each process before its first input. Mutation tests disable protocol rules here.
	OnStart func(id core.NodeID, el *core.Core, ch *replication.Chain)
	// Panic lets a panic in a core propagate to the caller, so that its stack trace is printed. By default, a panic is
	// reported as a violation.
	Panic bool
	// Rejections adds clients whose transactions may be rejected.
	Rejections bool
	// Recording, if not nil, receives the run as steps of the specification in raftify/proof.
	Recording *Recording

	driverFaults map[driverFault]bool
}

// driverFault identifies a deliberate bug in the simulated driver, which a mutation test can switch on.
type driverFault string

const (
	driverRetryFsync  driverFault = "R24-retry"    // retry a failed fsync
	driverAnyRoot     driverFault = "R8-root"      // do not compare state roots
	driverCutRot      driverFault = "R25-forget"   // forget that corrupt blocks existed
	driverOfferTip    driverFault = "R11-offer"    // offer an uncommitted snapshot
	driverOwnCommit   driverFault = "R20-own"      // serve reads at a follower's commit
	driverAnyMessage  driverFault = "T2-abandoned" // accept abandoned messages
	driverAnyResponse driverFault = "T3-copy"      // apply a rejection to any attempt
)

// ruleOff reports whether the deliberate driver bug f is switched on.
func (o Options) ruleOff(f driverFault) bool { return o.driverFaults[f] }

// Result is the outcome of a run.
type Result struct {
	Seed      uint64
	Violation string // the first violation, starting with its invariant, or ""
	// VirtualTime is the simulated duration, Events the number of simulated events.
	VirtualTime time.Duration
	Events      int
	// Acknowledged is the number of acknowledged transactions, Height the committed height.
	Acknowledged int
	Height       uint64
	// Recovery is the time from healing a majority until the next commit.
	Recovery time.Duration
	Branches map[string]int // number of times that each named branch was reached
}

// Run simulates one cluster. Two runs with the same seed and options are identical.
func Run(seed uint64, opt Options) Result {
	s := newSim(seed, opt)
	s.randomize()
	s.boot()
	if set := s.set; set.members == nil {
		s.Tracef("seed %d: %+v", seed, set)
	} else {
		set.members = nil // %v would print the pointer
		s.Tracef("seed %d: %+v, members change: %+v", seed, set, *s.set.members)
	}
	if s.set.restore {
		s.planRestore()
	}
	s.After(s.jitter(s.set.every), func() { s.nemesis(s.set.chaos) })
	s.run(s.set.chaos)
	took := s.recovery()
	if s.Err() != nil {
		s.Tracef("VIOLATION %s", s.violation())
		s.dump()
	}
	return Result{
		Seed: seed, Violation: s.violation(), VirtualTime: s.Now(), Events: int(s.Steps),
		Acknowledged: s.acked, Height: uint64(s.decided()), Recovery: took,
		Branches: s.Count,
	}
}

// recovery heals a majority and checks that it commits new blocks (I14), that all its nodes catch up, and that every
// pending transaction becomes final. It returns the time until the first commit.
func (s *sim) recovery() time.Duration {
	if s.Err() != nil {
		return 0
	}
	began := s.Now()
	for range 3 {
		ver := s.LatestConfig().Version.Ver
		took := s.recover()
		if took >= 0 {
			return took
		}
		if s.LatestConfig().Version.Ver == ver {
			break
		}
		// The configuration changed during the heal, so another set of nodes may be needed for a majority.
		s.reached("healed again")
	}
	s.violate("I14: no commit in a majority that is whole and connected")
	return s.Now() - began
}

// recover makes one attempt at healing a majority and waiting for progress. It returns a negative duration if the
// attempt failed but may be retried.
func (s *sim) recover() time.Duration {
	q := s.heal()
	if q == nil {
		s.reached("more disks lost than the protocol survives")
		return 0
	}
	s.set.quiet = false
	began := s.Now()
	height := s.decided()
	s.Tracef("HEAL %d nodes: %v", len(q), ids(q))
	limit := s.resumeLimit(q) + s.coldStartTime(q)
	s.until(limit, func() bool { return s.decided() > height })
	took := s.Now() - began
	if s.Err() != nil {
		return took
	}
	if s.decided() == height && s.progressImpossible(q) {
		return took
	}
	if s.decided() == height && s.set.members != nil {
		return -1
	}
	if s.decided() == height {
		s.violate("I14: %v, whole and connected, committed nothing in %v", ids(q), limit)
		return took
	}
	s.run(10 * s.tm.MinElection)
	s.set.quiet = true
	s.set.reads = 0
	limit = 20 * s.tm.MinElection
	if leader := s.leader(); s.set.loss > 0 && leader != nil && !slices.Contains(q, leader) {
		// The leader's links still lose messages. It may keep its quorum and commit slowly, because every lost
		// proposal waits for a resend.
		s.reached("lossy leader outside the healed majority")
		limit *= 3
	}
	s.until(limit, func() bool { return s.settled(q) })
	if s.Err() == nil && !s.settled(q) && s.progressImpossible(q) {
		return took
	}
	if s.Err() == nil && !s.settled(q) && s.set.members != nil {
		return -1
	}
	if s.Err() == nil && !s.settled(q) {
		s.violate("I14: %v do not all hold the committed chain up to %d with every transaction in it after %v",
			ids(q), s.decided(), limit)
	}
	return took
}

// progressImpossible reports whether more disks were lost or corrupted than the protocol can tolerate. In that case,
// the cluster is not required to make progress.
func (s *sim) progressImpossible(q []*node) bool {
	corrupted := s.wrongBlocks() && slices.ContainsFunc(q, func(n *node) bool { return lostBlocks(n, q) })
	if s.set.members == nil && !corrupted || !s.majorityCorrupt() {
		return false
	}
	s.reached("two disks lost or damaged")
	return true
}

// settled reports whether all members in q have the committed chain and no transaction is pending. Nodes that were
// removed from the configuration are ignored: they do not follow a leader until an operator adds them again.
func (s *sim) settled(q []*node) bool {
	cfg := s.LatestConfig()
	for _, n := range q {
		if m, _ := cfg.Member(n.ID); m.Inc == n.Inc() && n.ch.Commit().Height < s.decided() {
			return false
		}
	}
	for _, c := range s.clients {
		if c.done < c.next {
			return false
		}
	}
	return true
}

// resumeLimit returns how long the healed majority q may take to commit a block (I14), normally 10 minimum election
// timeouts. The limit is longer while a node has stored a block with a wrong state root. That node may win the
// election first, and a leader must not drop inherited blocks (R13), so only a majority without that node can make
// progress.
func (s *sim) resumeLimit(q []*node) time.Duration {
	limit := 10 * s.tm.MinElection
	if s.wrongBlocks() {
		s.reached("wrong block inherited")
		return 3 * limit
	}
	for _, n := range q {
		if n.refusedIn == n.Durable().Term && n.refused > n.disk.commit.Ref.Height {
			// The node still refuses a block, which the others may be unable to commit without it. The leader's
			// watchdog must then end the term, possibly after a back-off.
			s.reached("refused before the heal")
			return 4 * limit
		}
	}
	return limit + s.fetchTime() + s.unfitTime(q)
}

// coldStartTime returns how long nodes that have all just started may wait for a missing member (R3).
func (s *sim) coldStartTime(q []*node) time.Duration {
	for _, n := range q {
		if n.Core() != nil && !n.Core().Status().CheckingDir {
			return 0
		}
	}
	return s.tm.ColdStart()
}

// fetchTime returns the extra time that a new leader may need to fetch missing blocks, one batch after another. A
// leader that receives blocks is making progress (R6). The time matters only in runs with batches of a few blocks; real
// batches have hundreds.
func (s *sim) fetchTime() time.Duration {
	behind := 0
	for _, n := range s.nodes {
		behind = max(behind, int(s.decided())-int(n.disk.commit.Ref.Height))
	}
	if responses := behind / s.set.batch; responses > 8 {
		s.reached("far behind at the heal")
		return time.Duration(responses) * s.tm.MinElection / 4
	}
	return 0
}

func ids(q []*node) []core.NodeID {
	var out []core.NodeID
	for _, n := range q {
		out = append(out, n.ID)
	}
	return out
}
