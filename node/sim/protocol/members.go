package protocol

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// planRestore backs up a random node, and later starts it from that backup as soon as R3 must detect it.
func (s *sim) planRestore() {
	n := s.anyNode()
	s.After(s.rng.Between(0, s.set.chaos/2), func() { s.Backup(n.ID) })
	var try func()
	try = func() {
		switch {
		case s.Now()+3*s.tm.MinElection >= s.set.chaos:
		case s.MayRestore(n.ID) && n.backup.promised == nil:
			s.RestoreWithWitness(n.ID)
		default:
			s.After(20*ms, try)
		}
	}
	s.After(s.rng.Between(s.set.chaos/4, 3*s.set.chaos/4), try)
}

// hideAndReconfigure hides new blocks from all nodes but a bare majority of the voters. Then it asks twice for a change
// of the members that favors the others, and stops that majority for the time d. Only R14 and R17 keep the others from
// becoming a majority without the blocks.
func (s *sim) hideAndReconfigure(d time.Duration) {
	l := s.leader()
	if l == nil || slices.ContainsFunc(s.nodes, func(n *node) bool { return n.starved }) {
		return
	}
	cfg, holders := l.Status.Cfg, []*node{l}
	for _, i := range s.rng.Perm(len(s.nodes)) {
		switch n := s.nodes[i]; {
		case n == l:
		case cfg.IsVoter(n.ID) && len(holders) < cfg.Majority():
			holders = append(holders, n)
		default:
			n.starved = true
		}
	}
	changes, height, end := 0, s.decided(), min(s.Now()+8*s.tm.MinElection, s.set.chaos)
	var step func()
	step = func() {
		if s.Now() < end && changes < 2 {
			if s.decided() > height && s.favorStarved() {
				changes++
			}
			s.After(s.tm.Heartbeat, step)
			return
		}
		if changes == 2 {
			s.reached("members changed twice while blocks were hidden")
		}
		s.After(2*s.tm.Heartbeat, func() { s.endHiding(holders, 4*s.tm.MinElection+d) })
	}
	step()
}

// favorStarved asks the leader to demote a voter that receives blocks, or else to promote a learner that does not. It
// reports whether the leader has accepted that.
func (s *sim) favorStarved() (accepted bool) {
	l := s.leader()
	if l == nil {
		return false
	}
	l.Input(func(now core.Instant) {
		cfg := l.Status.Cfg
		for _, n := range s.nodes {
			change := core.Change{Kind: core.ChangePromote, Member: core.Member{ID: n.ID}}
			if n != l && !n.starved && len(cfg.Voters()) > 3 && len(s.IntactVoters(cfg, n.ID)) >= cfg.Majority() {
				change.Kind = core.ChangeDemote
			} else if !n.starved {
				continue
			}
			accepted = accepted || l.Core().Reconfigure(now, change) == nil
		}
	})
	return accepted
}

// endHiding lets all nodes receive blocks again. While faults are injected, it also stops the holders for the time d.
func (s *sim) endHiding(holders []*node, d time.Duration) {
	for _, n := range s.nodes {
		n.starved = false
		if slices.Contains(holders, n) && s.Now() < s.set.chaos {
			s.Crash(n.ID)
			s.After(d, n.start)
		}
	}
}

// majorityDamaged reports whether no majority of the newest configuration can make progress. A voter cannot contribute
// if its disk was lost, if it holds a wrong block that the greatest chain does not replace, or if it lost a block of
// which no copy exists. R13 forbids to drop a block that a lost disk may have acknowledged, and R14 forbids to remove
// members without a majority. Three voters survive one such fault, five voters survive two.
func (s *sim) majorityDamaged() bool {
	cfg := s.NewestConfig()
	var live []*node
	for _, id := range s.IntactVoters(cfg, "") {
		live = append(live, s.byID[id])
	}
	var best replication.Position
	for _, n := range live {
		if r := n.report(); !s.wrongBlock(n) && best.Less(r) {
			best = r
		}
	}
	fit := slices.DeleteFunc(slices.Clone(live), func(n *node) bool {
		return s.wrongBlock(n) && !n.report().Less(best) || lostBlocks(n, live)
	})
	return len(fit) < cfg.Majority()
}

// lostBlocks reports whether n acknowledged blocks that it lost and that no other node has.
func lostBlocks(n *node, others []*node) bool {
	c := n.disk.promised
	return c != nil && !slices.ContainsFunc(others, func(o *node) bool { return o.disk.holds(c.Tip) })
}

// report returns the position that the node would send with a vote.
func (n *node) report() replication.Position { return n.disk.promisedPosition() }

// majority returns the nodes to heal. They contain a majority of the newest configuration and of each configuration
// that one of them has. If whole is set, all intact voters are included. The result is nil if too many disks were lost.
func (s *sim) majority(whole bool) []*node {
	cfg := s.NewestConfig()
	in := map[core.NodeID]bool{}
	live := s.IntactVoters(cfg, "")
	if len(live) < cfg.Majority() {
		return nil
	}
	s.rng.Shuffle(len(live), func(i, j int) { live[i], live[j] = live[j], live[i] })
	for i, id := range live {
		in[id] = whole || i < cfg.Majority()
	}
	s.ExtendQuorum(in)
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !in[n.ID] })
}

// durableOn counts the voters of cfg that have acknowledged height h to the leader of term t or a later one. For the
// leader n itself it looks at the disk.
func (s *sim) durableOn(n *node, cfg core.Configuration, t core.Term, h block.Height) (holders, voters int) {
	for _, m := range cfg.Members {
		if !m.Voter {
			continue
		}
		voters++
		switch voter := s.chk.nodes[m.Inc]; {
		case m.Inc == n.Inc():
			holders += btoi(int(h) < len(n.disk.blocks))
		case voter != nil && !voter.acked.Less(replication.Position{SyncedTerm: t, Tip: replication.Ref{Height: h}}):
			holders++
		}
	}
	return holders, voters
}
