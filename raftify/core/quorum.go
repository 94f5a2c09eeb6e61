package core

import "cmp"

// This file defines what a quorum is. Elections, leases, reads, membership changes and commits all ask
// [Configuration.HasQuorum], directly or through [Configuration.QuorumValue].

// Majority returns the smallest number that is more than half of n. It is for callers that know only how many nodes
// there are. Callers that know which nodes count use [Configuration.HasQuorum].
func Majority(n int) int { return n/2 + 1 }

// Majority returns the smallest number of voters that is more than half of them.
func (c Configuration) Majority() int {
	return Majority(c.CountVoters(func(NodeID) bool { return true }))
}

// CountVoters returns the number of voters for which counts returns true.
func (c Configuration) CountVoters(counts func(NodeID) bool) (n int) {
	for _, m := range c.Members {
		if m.Voter && counts(m.ID) {
			n++
		}
	}
	return n
}

// HasQuorum reports whether the voters for which counts returns true form a majority. The protocol relies on any two
// quorums sharing a voter, even if their configurations differ by one voter (R14).
func (c Configuration) HasQuorum(counts func(NodeID) bool) bool {
	return c.CountVoters(counts) >= c.Majority()
}

// QuorumValue returns the greatest value that a quorum has reached. For example, if three voters have acknowledged the
// heights 5, 7 and 9, it returns 7. A voter for which value returns false has reached nothing, and ok is false if the
// other voters are not a quorum.
func (c Configuration) QuorumValue[T cmp.Ordered](value func(NodeID) (T, bool)) (greatest T, ok bool) {
	for _, m := range c.Members {
		candidate, known := value(m.ID)
		if !known || ok && candidate <= greatest {
			continue
		}
		reached := func(id NodeID) bool {
			v, known := value(id)
			return known && v >= candidate
		}
		if c.HasQuorum(reached) {
			greatest, ok = candidate, true
		}
	}
	return greatest, ok
}

// isSoleVoter reports whether id is a quorum by itself.
func (c Configuration) isSoleVoter(id NodeID) bool {
	return c.HasQuorum(func(voter NodeID) bool { return voter == id })
}
