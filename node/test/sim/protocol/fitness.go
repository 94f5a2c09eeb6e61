package protocol

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// randomFitness returns a random fitness that is not worse than the given one.
func (s *sim) randomFitness(worst core.Fitness) core.Fitness {
	return core.Fitness(s.rng.IntN(int(worst) + 1))
}

// setFitness changes a node's fitness to lead. The value survives restarts, like the disk or application problem that
// it models.
func (n *node) setFitness(f core.Fitness) {
	n.fitness = f
	n.s.Tracef("%s is %v to lead", n.ID, f)
	n.Input(func(now core.Instant) { n.Core().SetFitness(now, n.reportedFitness()) })
}

// reportedFitness returns the fitness that the node reports to the election. A node that lacks the code to execute the
// next block should not lead, so it reports Unfit at best (U3).
func (n *node) reportedFitness() core.Fitness {
	if n.codeAfter(n.ch.Commit().Hash).Missing {
		return max(n.fitness, core.Unfit)
	}
	return n.fitness
}

// unfitTime returns the extra time that an election may take when no node of q is both fit to lead and able to finish a
// takeover. Unfit nodes campaign late (R24).
func (s *sim) unfitTime(q []*node) time.Duration {
	for _, n := range q {
		if n.fitness == core.Fit && n.disk.promised == nil {
			return 0
		}
	}
	s.reached("no node is fit to lead")
	return 10 * s.tm.MinElection
}
