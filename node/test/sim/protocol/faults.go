package protocol

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// fault is a kind of fault that the simulator injects.
type fault int

const (
	faultCrash fault = iota
	faultPause
	faultSleep
	faultSplit
	faultOneWay
	faultBridge
	faultStar
	faultIsolate
	faultMute
	faultDeaf
	faultClockStep
	faultSlowDisk
	faultHungDisk
	faultFsync
	faultExec
	faultTransfer
	faultLinkUp
	faultBlocksLost
	faultEnd
)

// The following faults occur only in runs that enable them.
const (
	faultWipe fault = faultEnd + iota
	faultMember
	faultKill // runs with supervisors
	faultNotice
	faultRot   // runs with disk corruption
	faultPrune // runs with snapshots
	faultSnapshot
	faultFitness // runs with fitness changes
	faultRefused // runs with short leases
	faultProgram // runs with two application versions
	faultHide    // runs with membership changes
)

var faultNames = [...]string{
	"crash", "pause", "machine sleeps", "split", "one-way cut", "bridge", "star", "isolated node", "mute node",
	"deaf node",
	"wall clock steps", "slow disk", "hung disk", "fsync error", "wrong state root", "transfer", "link reconnected",
	"blocks of a node lost on the way",
	"lost disk", "change of members", "killed process", "stray exit notice", "rotten block",
	"old blocks pruned", "snapshot fetched", "fitness", "rejected connection", "another program",
	"blocks hidden during two changes of members",
}

// nemesis injects random faults at random intervals, until virtual time reaches end.
func (s *sim) nemesis(end time.Duration) {
	if s.Now() >= end || len(s.set.faults) == 0 {
		return
	}
	if s.Now() < s.NoFaultsBefore() {
		s.After(s.NoFaultsBefore()-s.Now(), func() { s.nemesis(end) })
		return
	}
	f := s.set.faults[s.rng.IntN(len(s.set.faults))]
	s.apply(f)
	s.After(s.jitter(s.set.every), func() { s.nemesis(end) })
}

func (s *sim) randomNode() *node { return s.nodes[s.rng.IntN(len(s.nodes))] }

// target returns the node for the next fault. It prefers the leader, where most faults have the greatest effect.
func (s *sim) target() *node {
	if l := s.leader(); l != nil && s.rng.IntN(3) == 0 {
		return l
	}
	return s.randomNode()
}

func (s *sim) apply(f fault) {
	n := s.target()
	d := s.jitter(s.set.length)
	s.Tracef("FAULT %s at %s for %v", faultNames[f], n.ID, d)
	switch f {
	case faultCrash:
		s.Crash(n.ID)
		s.refuseConnections(n)
		s.After(d, n.start)
	case faultKill:
		s.Kill(n.ID)
		s.After(d, n.start)
	case faultRot:
		s.corruptDisk(n)
		s.After(d, n.start)
	case faultPrune:
		n.prune()
	case faultSnapshot:
		n.fetchSnapshot()
	case faultFitness:
		n.setFitness(s.randomFitness(core.Leaving))
	case faultNotice:
		s.StrayNotice(n.ID)
	case faultRefused:
		for _, o := range s.nodes {
			if o != n && s.rng.IntN(3) > 0 {
				s.Refuse(n.ID, o.ID)
			}
		}
	case faultProgram:
		s.changeProgram(n, d)
	case faultPause, faultSleep:
		n.pause(d, f == faultSleep)
	case faultClockStep:
		by := time.Hour
		if s.rng.IntN(2) == 0 {
			by = s.jitter(100 * ms)
		}
		if s.rng.IntN(2) == 0 {
			by = -by
		}
		s.StepClock(n.ID, by)
	case faultSlowDisk:
		n.Disk.Rates = diskRates(s.rng.Between(0, 3*s.tm.MinElection))
		s.After(4*d, func() { n.Disk.Rates = diskRates(s.set.fsync) })
	case faultHungDisk:
		n.Disk.Hang(true)
		s.After(2*d, func() { n.Disk.Hang(false) })
	case faultFsync:
		n.failFsync()
	case faultExec:
		s.wrongRoots(n, 2*d)
	case faultTransfer:
		s.transfer()
	case faultLinkUp:
		s.reconnect(n)
	case faultBlocksLost:
		n.blocksLost = true
		s.After(2*d, func() { n.blocksLost = false })
	case faultWipe:
		// A corrupt block plus a lost disk would be two failures.
		if s.MayLoseDisk(n.ID) && s.nodeWithLostBlocks() == nil {
			s.LoseDisk(n.ID)
			s.After(d, n.start)
		}
	case faultMember:
		s.ChangeMembers()
	case faultHide:
		s.hideAndReconfigure(d)
	default:
		s.partition(f, n, d)
	}
}

// wrongRoots makes an executor compute wrong state roots for the duration d. Each run breaks only one node's executor,
// because the cluster cannot make progress once it has inherited bad blocks from two different leaders (R13).
func (s *sim) wrongRoots(n *node, d time.Duration) {
	if s.faultyNode == nil {
		s.faultyNode = n
	}
	n = s.faultyNode
	if n.exec.corrupted {
		return
	}
	n.exec.corrupted = true
	n.exec.sticky = s.rng.IntN(2) == 0
	s.After(d, func() { n.exec.corrupted, n.exec.sticky = false, false })
}

// pause pauses a running process for the duration d. If asleep is set, the whole machine is suspended, so its
// monotonic clock stops as well.
func (n *node) pause(d time.Duration, asleep bool) {
	if n.Up() && !n.Paused() {
		n.s.Pause(n.ID)
		n.Clock.Suspend(n.s.Now(), asleep)
	}
	gen := n.gen
	n.s.After(d, func() {
		if gen == n.gen {
			n.resume()
		}
	})
}

func (n *node) resume() {
	n.Clock.Suspend(n.s.Now(), false)
	n.s.Resume(n.ID)
}

// refuseConnections makes the host of a stopped process refuse connections from the other nodes. It does nothing
// unless settings.refusals is set.
func (s *sim) refuseConnections(n *node) {
	for _, o := range s.nodes {
		if s.set.refusals && o != n {
			s.After(s.rng.Between(0, s.tm.Heartbeat), func() { s.Refuse(n.ID, o.ID) })
		}
	}
}

func (s *sim) transfer() {
	if l := s.leader(); l != nil {
		to := core.NodeID("")
		if o := s.randomNode(); o != l && s.rng.IntN(2) == 0 {
			to = o.ID
		}
		l.Input(func(now core.Instant) {
			if l.Core().Transfer(now, to) == nil && to != "" && s.rng.IntN(3) == 0 {
				s.byID[to].pause(2*s.tm.MinElection, false) // long enough for the leader to abandon the transfer
			}
		})
	}
}

// partition cuts links and later restores the same links.
func (s *sim) partition(f fault, n *node, d time.Duration) {
	type pair struct{ a, b *node }
	var cuts []pair
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			if a != b && s.cuts(f, n, a, b) {
				cuts = append(cuts, pair{a, b})
			}
		}
	}
	if f == faultOneWay {
		o := s.nodes[(n.i+1+s.rng.IntN(len(s.nodes)-1))%len(s.nodes)]
		cuts = []pair{{n, o}}
	}
	for _, p := range cuts {
		s.setCut(p.a, p.b, true)
	}
	s.After(2*d, func() {
		for _, p := range cuts {
			s.setCut(p.a, p.b, false)
		}
	})
}

// cuts reports whether a partition of kind f, centered on node n, cuts the link from a to b.
func (s *sim) cuts(f fault, n, a, b *node) bool {
	left := func(x *node) bool { return (x.i+len(s.nodes)-n.i)%len(s.nodes) <= len(s.nodes)/2 }
	switch f {
	case faultSplit:
		return left(a) != left(b)
	case faultBridge: // two halves connected only by n
		return a != n && b != n && left(a) != left(b)
	case faultStar: // all other nodes reach only n
		return a != n && b != n
	case faultIsolate:
		return a == n || b == n
	case faultMute:
		return a == n
	case faultDeaf:
		return b == n
	default: // no partition
		return false
	}
}

// heal repairs and reconnects a random majority of the nodes, and returns those nodes. The other nodes may stay
// faulty.
func (s *sim) heal() []*node {
	q := s.majority(s.rng.IntN(3) == 0 || s.wrongBlocks() || s.nodeWithLostBlocks() != nil)
	if q == nil {
		return nil
	}
	for _, n := range q {
		n.upgradeAll()
		n.heal()
	}
	s.serving = q
	s.set.snapshotTime = min(s.set.snapshotTime, 20*ms)
	if s.set.fitness {
		for _, n := range q {
			n.setFitness(s.randomFitness(core.Unable)) // progress needs at least one node that may lead
		}
	}
	for _, a := range q {
		for _, b := range q {
			if a != b {
				s.setCut(a, b, false)
				s.Net.SetReliable(a.ID, b.ID, true)
			}
		}
	}
	// Each node outside the majority is stopped, left as it is, or repaired but partitioned. In the last case, some of
	// its messages may still get through.
	for _, o := range s.nodes {
		if slices.Contains(q, o) {
			continue
		}
		switch s.rng.IntN(3) {
		case 0:
			o.stop(0)
		case 1:
			o.heal()
			for _, n := range q {
				s.setCutBoth(o, n, true)
				if s.rng.IntN(2) == 0 {
					s.setCut(o, n, false) // messages from o arrive, messages to o do not
				}
			}
		}
	}
	return q
}

// heal repairs a node's disk and executor and starts or resumes its process.
func (n *node) heal() {
	n.Disk.Rates = diskRates(min(n.s.set.fsync, 2*ms))
	n.Disk.FailNext = false
	n.Disk.Hang(false)
	n.Disk.FinishIn(ms)
	n.exec.corrupted = false
	n.exec.sticky = false
	n.blocksLost = false
	n.starved = false
	n.resume()
	n.start()
}

// wrongBlocks reports whether any node's chain contains a block with a wrong state root. If so, the other voters need
// a majority without that node to make progress (R13).
func (s *sim) wrongBlocks() bool { return slices.ContainsFunc(s.nodes, s.wrongBlock) }

// wrongBlock reports whether a node's chain holds a block with a wrong state root.
func (s *sim) wrongBlock(n *node) bool {
	for _, b := range n.disk.blocks {
		if b.blk != nil && !s.led.valid[b.hash] {
			return true
		}
	}
	for _, queued := range n.Disk.Queued() {
		r, ok := queued.(*record)
		if ok && slices.ContainsFunc(r.w.Append, func(b *block.Block) bool { return !s.led.valid[b.Hash()] }) {
			return true
		}
	}
	return false
}
