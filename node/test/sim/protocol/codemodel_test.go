package protocol

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"
)

// This file contains an abstract model of which nodes are voters while the chain upgrades to a new version
// (internals/execution.md U9). It explores every order of elections, membership changes and crashes, and checks that
// the chain can make progress from every reachable state, even if the nodes that are down stay down.
//
// The safety of committed blocks does not depend on which nodes become voters (R14), so the model ignores it, and
// changes the configuration in a single step.

// modelNodes is the number of nodes.
const modelNodes = 6

// The possible positions of a node, that is, the last block in its chain. firstNew is the first block of the new
// version.
const (
	belowSwitch = iota // before the old version's last block
	lastOld            // the old version's last block
	firstNew
)

// codes holds two bit sets: the nodes whose binary contains the old version, and those whose binary contains the new
// version.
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
	take   uint8 // the position at which the leader took over
}

// rules selects which protocol rules a mutant disables.
type rules struct {
	anyLearner  bool // promote learners that lack the code
	keepVoters  bool // do not treat a running voter without the code as silent
	anyReadyOne bool // switch as soon as one node is ready (U7)
	anyVotes    bool // build the first new block before a majority of voters has its code
}

type model struct {
	codes codes
	off   rules
}

func (m *modelState) alive(i int) bool { return m.down&(1<<i) == 0 }
func (m *modelState) voter(i int) bool { return m.voters&(1<<i) != 0 }

func majority(of, all uint8) bool { return 2*bits.OnesCount8(of&all) > bits.OnesCount8(all) }

// holders returns the set of nodes that are at or beyond the given position.
func (m *modelState) holders(position uint8) (set uint8) {
	for i, at := range m.at {
		if at >= position {
			set |= 1 << i
		}
	}
	return set
}

// committed returns the highest position that a majority of the voters has reached.
func (m *modelState) committed() uint8 {
	for p := uint8(firstNew); p > belowSwitch; p-- {
		if majority(m.holders(p), m.voters) {
			return p
		}
	}
	return belowSwitch
}

// hasNext reports whether node i has the code to execute the block after the latest commit.
func (m *model) hasNext(s *modelState, i int) bool {
	return m.codes.executes(i, min(s.committed()+1, firstNew))
}

// makesProgress reports whether the running voters can keep committing blocks. A state at the switch itself does not
// count, because the chain still has to get past the switch.
func (m *model) makesProgress(s *modelState) bool {
	working := m.codes.old
	switch s.committed() {
	case lastOld:
		return false
	case firstNew:
		working = m.codes.new
	}
	return majority(working&^s.down, s.voters)
}

// next calls found for each state that is reachable from s in one step, other than by a crash.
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
		// A node advances by executing the next block or, if it is an observer without the old code, by installing a
		// snapshot (U4).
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

// elect models voter i winning an election. The candidate ignores votes from nodes whose blocks it cannot execute,
// provided that the remaining votes form a majority (R6).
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

// lead models the leader building a block or changing the membership.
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
	if !majority(s.holders(max(s.take, s.committed()))&^s.down, s.voters) { // no membership change is allowed yet (R14)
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
		case !s.voter(i): // promote a learner (R17)
			if s.alive(i) && s.at[i] >= s.committed() && (m.hasNext(&s, i) || m.off.anyLearner) {
				found(t)
			}
		case silent&(1<<i) != 0: // demote a silent voter (R16)
			if n := bits.OnesCount8(s.voters); n >= 4 && bits.OnesCount8(silent) >= 1+n%2 {
				found(t)
			}
		}
	}
}

// crash calls found for each state that results from one node crashing or restarting. At most one node is down at a
// time. Once the first new block exists, voters without the new code effectively count as down too, and a majority
// must remain up, because no protocol could tolerate more.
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

// explore returns the number of reachable states, and a state from which the chain cannot make progress, or nil if
// there is none.
func (m *model) explore(first modelState) (states int, stuck *modelState) {
	index := map[modelState]int{first: 0}
	all := []modelState{first}
	var before [][]int // for each state, its predecessors by steps other than crashes
	for i := 0; i < len(all); i++ {
		before = append(before, nil)
		add := func(s modelState) {
			if _, known := index[s]; !known {
				index[s] = len(all)
				all = append(all, s)
			}
		}
		m.next(all[i], add)
		m.crash(all[i], add)
	}
	for i, s := range all {
		m.next(s, func(to modelState) { j := index[to]; before[j] = append(before[j], i) })
	}
	good := make([]bool, len(all))
	var todo []int
	for i := range all {
		if m.makesProgress(&all[i]) {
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

// TestModelOfVotes explores the model of voting rights during an upgrade (U9). With all rules enabled, the chain must
// never get stuck. With a rule disabled, the search must find a state in which it does.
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
			continue // -short runs only the first case and the smallest mutant
		}
		m := &model{codes: x.codes, off: x.off}
		states, stuck := m.explore(modelState{voters: first, leader: -1})
		t.Logf("%s: %d states, stuck at %v", x.name, states, stuck)
		if (stuck != nil) != x.stuck {
			t.Errorf("%s: stuck at %v", x.name, stuck)
		}
	}
}
