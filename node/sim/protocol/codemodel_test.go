package protocol

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"
)

// This is an abstract model of PROTOCOL U9: which nodes have a vote while the chain switches to another version. It
// tries every order of elections, changes of the members and crashes. From every state the chain must be able to go on,
// although the nodes that are down stay down. That no committed block is lost does not depend on who gets a vote (R14),
// so the model leaves that out: a configuration changes in one step.

// modelNodes is the number of nodes.
const modelNodes = 6

// The positions of a node: what its chain ends with.
const (
	belowSwitch = iota // a block below the last old one
	lastOld            // the last old block
	firstNew
)

// codes are the nodes whose programs have the old and the new code, as sets of bits.
type codes struct{ old, new uint8 }

func (c codes) executes(i int, position uint8) bool {
	if position == firstNew {
		return c.new&(1<<i) != 0
	}
	return c.old&(1<<i) != 0
}

// modelState is one state of the cluster.
type modelState struct {
	at     [modelNodes]uint8
	voters uint8
	down   uint8
	leader int8  // -1 if there is none
	take   uint8 // the position at which it took over
}

// rules are those that a mutant switches off.
type rules struct {
	anyLearner  bool // learners are promoted without the code
	keepVoters  bool // a voter without the code counts as silent only when it is down
	anyReadyOne bool // one ready node is enough for the switch (U7)
	anyVotes    bool // the first new block does not wait until a majority of the voters has its code
}

type model struct {
	codes codes
	off   rules
}

func (m *modelState) alive(i int) bool { return m.down&(1<<i) == 0 }
func (m *modelState) voter(i int) bool { return m.voters&(1<<i) != 0 }

func majority(of, all uint8) bool { return 2*bits.OnesCount8(of&all) > bits.OnesCount8(all) }

// holders returns the nodes that are at a position or above.
func (m *modelState) holders(position uint8) (set uint8) {
	for i, at := range m.at {
		if at >= position {
			set |= 1 << i
		}
	}
	return set
}

// committed returns the greatest position that a majority of the voters has.
func (m *modelState) committed() uint8 {
	for p := uint8(firstNew); p > belowSwitch; p-- {
		if majority(m.holders(p), m.voters) {
			return p
		}
	}
	return belowSwitch
}

// hasNext reports whether a node has the code of the block after the newest commit.
func (m *model) hasNext(s *modelState, i int) bool {
	return m.codes.executes(i, min(s.committed()+1, firstNew))
}

// goesOn reports whether the voters that are up can commit one block after the other. The switch itself is no such
// state: the chain must leave it.
func (m *model) goesOn(s *modelState) bool {
	working := m.codes.old
	switch s.committed() {
	case lastOld:
		return false
	case firstNew:
		working = m.codes.new
	}
	return majority(working&^s.down, s.voters)
}

// next calls found with each state that one step reaches, without crashes.
func (m *model) next(s modelState, found func(modelState)) {
	for i := range modelNodes {
		if !s.alive(i) {
			continue
		}
		m.elect(s, i, found)
		if s.leader < 0 {
			continue
		}
		l := int(s.leader)
		// an observer installs a state (U4)
		if to := s.at[i] + 1; i != l && to <= s.at[l] && (m.codes.executes(i, to) || to == lastOld && !s.voter(i)) {
			t := s
			t.at[i] = to
			found(t)
		}
	}
	if s.leader >= 0 {
		m.lead(s, int(s.leader), found)
	}
}

// elect is the step in which a voter wins an election. It ignores votes with blocks that it has no code for, if the
// others are a majority (R6).
func (m *model) elect(s modelState, i int, found func(modelState)) {
	if !s.voter(i) || int(s.leader) == i {
		return
	}
	var votes, best uint8
	for v := range modelNodes {
		if s.voter(v) && s.alive(v) && (s.at[v] < firstNew || m.codes.executes(i, firstNew)) {
			votes |= 1 << v
			best = max(best, s.at[v])
		}
	}
	if majority(votes, s.voters) {
		s.leader = int8(i)
		s.at[i] = max(s.at[i], best)
		s.take = s.at[i]
		found(s)
	}
}

// lead is the step in which the leader builds a block or changes the members.
func (m *model) lead(s modelState, l int, found func(modelState)) {
	ready := bits.OnesCount8(m.codes.new &^ s.down)
	enough := ready >= bits.OnesCount8(s.voters) || m.off.anyReadyOne && ready > 0
	if s.at[l] == lastOld {
		enough = majority(s.holders(lastOld)&m.codes.new&^s.down, s.voters) || m.off.anyVotes
	}
	if to := s.at[l] + 1; to <= firstNew && m.codes.executes(l, to) && s.committed() == s.at[l] && enough {
		t := s
		t.at[l] = to
		found(t)
	}
	if !majority(s.holders(max(s.take, s.committed()))&^s.down, s.voters) { // R14
		return
	}
	var silent uint8
	for i := range modelNodes {
		if s.voter(i) && i != l && (!s.alive(i) || !m.hasNext(&s, i) && !m.off.keepVoters) {
			silent |= 1 << i
		}
	}
	for i := range modelNodes {
		t := s
		t.voters ^= 1 << i
		switch {
		case !s.voter(i): // R17
			if s.alive(i) && s.at[i] >= s.committed() && (m.hasNext(&s, i) || m.off.anyLearner) {
				found(t)
			}
		case silent&(1<<i) != 0: // R16
			if n := bits.OnesCount8(s.voters); n >= 4 && bits.OnesCount8(silent) >= 1+n%2 {
				found(t)
			}
		}
	}
}

// crash calls found with each state after a crash or a restart. At most one node is down. From the first new block on,
// voters without its code count as down too, and a majority must be up: no protocol survives more.
func (m *model) crash(s modelState, found func(modelState)) {
	for i := range modelNodes {
		t := s
		t.down ^= 1 << i
		if int(t.leader) == i {
			t.leader = -1
			t.take = 0
		}
		able := ^t.down
		if s.holders(firstNew) != 0 {
			able &= m.codes.new
		}
		if bits.OnesCount8(t.down) <= 1 && (t.alive(i) || majority(able, s.voters)) {
			found(t)
		}
	}
}

// explore returns the number of reachable states, and one from which the chain cannot go on.
func (m *model) explore(first modelState) (states int, stuck *modelState) {
	index := map[modelState]int{first: 0}
	all := []modelState{first}
	var before [][]int // by state: those that reach it in one step without a crash
	for i := 0; i < len(all); i++ {
		before = append(before, nil)
		add := func(s modelState) int {
			j, known := index[s]
			if !known {
				j = len(all)
				index[s] = j
				all = append(all, s)
			}
			return j
		}
		m.next(all[i], func(s modelState) { add(s) })
		m.crash(all[i], func(s modelState) { add(s) })
	}
	for i, s := range all {
		m.next(s, func(to modelState) { j := index[to]; before[j] = append(before[j], i) })
	}
	good := make([]bool, len(all))
	var todo []int
	for i := range all {
		if m.goesOn(&all[i]) {
			good[i] = true
			todo = append(todo, i)
		}
	}
	for len(todo) > 0 {
		for _, i := range before[todo[0]] {
			if !good[i] {
				good[i] = true
				todo = append(todo, i)
			}
		}
		todo = todo[1:]
	}
	if i := slices.Index(good, false); i >= 0 {
		return len(all), &all[i]
	}
	return len(all), nil
}

func (m *modelState) String() string {
	var b strings.Builder
	for i := range modelNodes {
		fmt.Fprintf(&b, "%d:%s%s%s ", i, []string{"learner", "voter"}[m.voters>>i&1],
			[]string{"", ",down"}[m.down>>i&1], []string{"<U", "=U", ">U"}[m.at[i]])
	}
	return b.String() + fmt.Sprintf("leader %d", m.leader)
}

// TestModelOfVotes explores the model of U9. A mutant has a rule switched off, and must find a state from which the
// chain cannot go on.
func TestModelOfVotes(t *testing.T) {
	const first, last = 0b000111, 0b111000
	for _, x := range []struct {
		name  string
		codes codes
		off   rules
		stuck bool
	}{
		{name: "new nodes beside the old ones", codes: codes{old: first, new: last}},
		{name: "new nodes, the old ones have both", codes: codes{old: first, new: first | last}},
		{name: "restarted with both, old learners", codes: codes{old: first | last, new: first}},
		{
			name: "old learners get votes", codes: codes{old: first | last, new: first},
			off: rules{anyLearner: true, keepVoters: true}, stuck: true,
		},
		{name: "old voters stay", codes: codes{old: first, new: last}, off: rules{keepVoters: true}, stuck: true},
		{
			name: "the new block does not wait for votes", codes: codes{old: first, new: last},
			off:   rules{anyVotes: true},
			stuck: true,
		},
		{
			name: "one new node is enough", codes: codes{old: first, new: 1 << 5}, off: rules{anyReadyOne: true},
			stuck: true,
		},
	} {
		if testing.Short() && (x.codes.old&x.codes.new != 0 || x.off.keepVoters || x.off.anyVotes) {
			continue // the first case and the smallest mutant remain
		}
		m := &model{codes: x.codes, off: x.off}
		states, stuck := m.explore(modelState{voters: first, leader: -1})
		t.Logf("%s: %d states, stuck at %v", x.name, states, stuck)
		if (stuck != nil) != x.stuck {
			t.Errorf("%s: stuck at %v", x.name, stuck)
		}
	}
}
