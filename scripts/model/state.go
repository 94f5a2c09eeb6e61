// Package model is an abstract model of raftify/PROTOCOL.md: elections, takeover, commit and membership. `make model`
// visits all of its states within small bounds. It shares no code with the product, so it judges the rules, not their
// implementation. Try a change of a rule here first.
//
//	state.go    what the nodes store, and the invariants
//	rules.go    the steps, named as in PROTOCOL.md, and the mutations that leave a condition out
//	search.go   the breadth-first search
//
// There is no network. Proposals and configurations stay available for ever, which covers their loss, delay, repetition
// and reordering. A vote or an ack is counted in the step that gives it, and its receiver may act on it at any later
// time. Each step is atomic and durable. A node may campaign at any time, which covers all timeouts.
//
// The model checks safety only. A lost block shows as a fork, when its height is committed again. The model has no
// clocks, leases, signatures or bootstrap, no SYNC by a certificate (R11), and no damaged blocks (R25). A winner always
// counts its own position, although R6 also allows a majority without it.
package model

import (
	"cmp"
	"math/bits"
)

// Limits of the bounds. States are arrays, so that an assignment copies them.
const (
	maxNodes   = 4
	maxTerm    = 4
	maxHeight  = 2
	maxVersion = 3
)

// set has a bit for each node.
type set uint8

func only(i int) set { return 1 << i }

func (s set) has(i int) bool { return s&only(i) != 0 }

func (s set) size() int { return bits.OnesCount8(uint8(s)) }

func (s set) majorityOf(voters set) bool { return 2*(s&voters).size() > voters.size() }

// chain names each block by the term that has proposed it (R9). Zeros follow the tip.
type chain [maxHeight]uint8

func (c chain) height() uint8 { return c.common(c) }

// common returns the height up to which two chains are equal.
func (c chain) common(other chain) (height uint8) {
	for height < maxHeight && c[height] != 0 && c[height] == other[height] {
		height++
	}
	return height
}

func (c chain) prefix(height uint8) chain {
	clear(c[height:])
	return c
}

// position is a chain with the term of its newest SYNC.
type position struct {
	synced uint8
	chain  chain
}

type configuration struct {
	cterm, version uint8
	voters         set
}

func (c configuration) newerThan(other configuration) bool {
	return cmp.Or(cmp.Compare(c.cterm, other.cterm), cmp.Compare(c.version, other.version)) > 0
}

type role uint8

const (
	follower role = iota
	candidate
	leader
)

type node struct {
	term  uint8
	voted bool // the vote of this term is given or closed
	cfg   configuration
	position
	volatile
}

// volatile is lost at a crash or a step-down.
type volatile struct {
	role     role
	votes    set                // of a candidate
	best     position           // the greatest one among the votes
	acked    [maxHeight + 1]set // of a leader: the nodes that have acknowledged at least that height
	cfgAcked set                // the nodes that have acknowledged the leader's term and configuration
	commit   uint8
}

// raiseTerm is R2.
func (n *node) raiseTerm(term uint8) {
	if term > n.term {
		n.term = term
		n.voted = false
		n.volatile = volatile{}
	}
}

// follow enters a term that has a leader.
func (n *node) follow(term uint8) {
	n.raiseTerm(term)
	n.voted = n.voted || n.term == term
}

// sent is all that the leader of a term has sent.
type sent struct {
	led    bool
	take   uint8 // the height of the takeover
	chain  chain
	voters [maxVersion + 1]set // by the version of the configuration
}

type state struct {
	nodes     [maxNodes]node
	terms     [maxTerm + 1]sent
	committed chain // by any leader so far

	// The invariants: neither is ever set.
	twoLeaders bool // in one term
	fork       bool // two blocks of one height are committed
}

// acknowledge records that node i has the chain of its term's leader up to a height.
func (s *state) acknowledge(i int, height uint8) {
	for l := range s.nodes {
		if n := &s.nodes[l]; n.role == leader && n.term == s.nodes[i].term {
			for h := range height + 1 {
				n.acked[h] |= only(i)
			}
		}
	}
}

func (s *state) recordCommit(c chain) {
	s.fork = s.fork || c.common(s.committed) < min(c.height(), s.committed.height())
	if c.height() > s.committed.height() {
		s.committed = c
	}
}
