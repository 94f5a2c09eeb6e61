package protocol

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// planRestore schedules a backup of a random node, and later restarts the node from that backup. It waits until the
// conditions hold under which the protocol guarantees to detect the stale copy (R3).
func (s *sim) planRestore() {
	n := s.randomNode()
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

// hideAndReconfigure tries to lose committed blocks through reconfiguration. It withholds new blocks from all nodes
// except a bare majority of the voters, requests two membership changes that favor the starved nodes, and then stops
// the original majority for at least d. Only the reconfiguration rules (R14, R17) prevent the starved nodes from
// forming a majority without those blocks.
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

// favorStarved asks the leader either to demote a voter that receives blocks, or to promote a learner that is starved
// of them. It reports whether the leader accepted a change.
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

// endHiding lets all nodes receive blocks again. If the fault phase is not over yet, it also crashes the holders of
// the hidden blocks, and restarts them after d.
func (s *sim) endHiding(holders []*node, d time.Duration) {
	for _, n := range s.nodes {
		n.starved = false
		if slices.Contains(holders, n) && s.Now() < s.set.chaos {
			s.Crash(n.ID)
			s.After(d, n.start)
		}
	}
}

// majorityCorrupt reports whether so many voters in the latest configuration are impaired that no majority can make
// progress. A voter cannot contribute if its disk was lost, if it holds a block with a wrong state root that the most
// up-to-date chain does not replace, or if it lost a block of which no copy exists.
//
// The cluster is then stuck by design: it must not drop a block that a lost disk may have acknowledged (R13), or
// remove members without a majority (R14). Three voters survive one such fault, and five voters survive two.
func (s *sim) majorityCorrupt() bool {
	cfg := s.LatestConfig()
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

// lostBlocks reports whether n has lost acknowledged blocks that none of the other nodes has.
func lostBlocks(n *node, others []*node) bool {
	c := n.disk.promised
	return c != nil && !slices.ContainsFunc(others, func(o *node) bool { return o.disk.holds(c.Tip) })
}

// report returns the position that the node would send with a vote.
func (n *node) report() replication.Position { return n.disk.promisedPosition() }

// majority chooses the nodes to heal. They form a majority of the latest configuration, and of every configuration
// that one of them currently uses. If whole is set, all intact voters are included. It returns nil if too many disks
// were lost.
func (s *sim) majority(whole bool) []*node {
	cfg := s.LatestConfig()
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

// durableOn returns how many of the voters in cfg have acknowledged height h in term t or later, and the total number
// of voters. For the leader n, which sends itself no acknowledgements, it inspects the disk.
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
