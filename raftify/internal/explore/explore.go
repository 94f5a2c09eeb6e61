package explore

import (
	"fmt"
	"io"
	"math/bits"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Result is the result of an exploration.
type Result struct {
	Config Config
	// States is the number of distinct cluster states, Transitions the number of steps between them, Locals the number
	// of distinct single-node states, and Messages the number of distinct messages.
	States, Transitions, Locals, Messages int
	// Orbits is the number of states without symmetry reduction, counting every permutation of node ids separately.
	Orbits int
	// Depth is the largest number of actions needed to reach any state from the initial state.
	Depth int
	// Complete reports whether every state within the bounds was reached. If it is false, the search stopped early.
	Complete bool
	// Violation describes the first invariant violation, or is "" if there was none. Trace lists the actions that led
	// to it.
	Violation string
	Trace     []string
	// Reached counts the states with notable properties, such as "lease held", so that tests can check the search's
	// coverage.
	Reached map[string]int
	Elapsed time.Duration
}

// String returns a one-line summary of the result.
func (r *Result) String() string {
	end := "complete"
	if !r.Complete {
		end = fmt.Sprintf("cut at %d", r.States)
	}
	if r.Violation != "" {
		end = r.Violation
	}
	return fmt.Sprintf("%s: %d states, %d transitions, depth %d, %d node states, %d messages, %v: %s",
		r.Config.Name,
		r.States, r.Transitions, r.Depth, r.Locals, r.Messages, r.Elapsed.Round(10*time.Millisecond), end)
}

// state is one state of the whole cluster, together with the parent state and action through which it was first
// reached.
type state struct {
	at     [maxNodes]uint32
	time   uint16
	perm   uint8 // index of the permutation that was applied after act
	parent uint32
	act    action
}

// search is a breadth-first search of the state space, so the first violation that it finds has a shortest possible
// trace.
type search struct {
	*machine
	states []state
	table  []uint32 // open-addressing hash set; each entry is an index into states plus 1
	res    *Result
	limit  int
}

// Run explores everything that can happen within the bounds of cfg, and stops at the first invariant violation. It
// writes progress reports to progress, unless that is nil.
func Run(cfg Config, progress io.Writer) (*Result, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("explore %s: %w", cfg.Name, err)
	}
	s := &search{machine: newMachine(cfg), table: make([]uint32, 1<<16), limit: cfg.Limit}
	if s.limit == 0 {
		s.limit = 50_000_000
	}
	s.res = &Result{Config: cfg, Reached: map[string]int{}}
	startedAt := time.Now()
	s.begin()
	depthEnd := len(s.states)
	for i := 0; i < len(s.states) && s.res.Violation == ""; i++ {
		if i == depthEnd {
			s.res.Depth++
			depthEnd = len(s.states)
		}
		if len(s.states) > s.limit {
			break
		}
		s.expand(uint32(i))
		if progress != nil && i%1_000_000 == 999_999 {
			_, _ = fmt.Fprintf(progress, "%s: %d of %d states expanded, depth %d, %d node states, %v\n", cfg.Name,
				i+1, len(s.states),
				s.res.Depth, len(s.locals), time.Since(startedAt).Round(time.Second))
		}
		s.res.Complete = i+1 == len(s.states)
	}
	s.res.Complete = s.res.Complete && s.res.Violation == ""
	s.res.States = len(s.states)
	s.res.Locals = len(s.locals)
	s.res.Messages = len(s.msgs)
	s.res.Elapsed = time.Since(startedAt)
	s.classify()
	return s.res, nil
}

// begin adds the initial state.
func (s *search) begin() {
	first := state{at: s.initialStates()}
	if s.cfg.Elected {
		s.elect(&first)
	}
	s.add(first)
}

// leasesCannotOverlap reports whether two leases can no longer overlap in any successor of st, so that the search can
// prune it. Each lease needs a leader, and each term that has not been won yet can produce one more leader.
func (s *search) leasesCannotOverlap(st *state) bool {
	if s.cfg.Timed == nil {
		return false
	}
	leaders := 0
	won := uint32(0)
	for a := range s.cfg.Nodes {
		l := s.locals[st.at[a]]
		won |= l.wonMask
		if l.core.Status().Role == core.RoleLeader {
			leaders++
		}
	}
	return leaders+int(s.cfg.MaxTerm)-bits.OnesCount32(won) < 2
}

func (s *search) expand(i uint32) {
	st := s.states[i]
	n := s.cfg.Nodes
	if s.leasesCannotOverlap(&st) {
		return
	}
	for a := range n {
		from := st.at[a]
		for b := range n {
			if a == b {
				continue
			}
			for _, id := range s.locals[st.at[b]].out[a] {
				if to := s.delivered(from, id); to != from {
					s.move(i, st, a, to, action{actDeliver, uint8(a), id})
				}
			}
		}
		for _, x := range s.steps(from) {
			if s.withinBounds(st, a, x.to) && s.checkReconfigure(i, st, a, x) {
				s.move(i, st, a, x.to, x.act)
			}
		}
	}
	if t := s.cfg.Timed; t != nil && int(st.time) < t.Steps {
		next := st
		for a := range n {
			next.at[a] = s.laterOf(st.at[a])
		}
		next.time++
		next.parent = i
		next.act = action{kind: actTime}
		s.found(next)
	}
}

// delivered returns the state that a node in state from reaches when it receives message id. The result is cached.
func (s *search) delivered(from, id uint32) uint32 {
	l := s.locals[from]
	ord := s.ord[id]
	if int(ord) < len(l.next) && l.next[ord] > 0 {
		return l.next[ord] - 1
	}
	to := s.apply(from, action{actDeliver, uint8(l.node), id})
	if int(ord) >= len(l.next) {
		grown := make([]uint32, max(int(ord)+1, min(2*len(l.next), int(s.perTo[l.node]))))
		copy(grown, l.next)
		l.next = grown
	}
	l.next[ord] = to + 1
	return to
}

func (s *search) laterOf(from uint32) uint32 {
	l := s.locals[from]
	if l.later == 0 {
		l.later = s.apply(from, action{actTime, uint8(l.node), 0}) + 1
	}
	return l.later - 1
}

// steps returns the transitions that a node can make without receiving a message.
func (s *search) steps(from uint32) []step {
	l := s.locals[from]
	if l.expanded {
		return l.steps
	}
	l.expanded = true
	try := func(k kind, arg int) {
		act := action{k, uint8(l.node), uint32(arg)}
		if to := s.apply(from, act); to != from {
			l.steps = append(l.steps, step{act, to})
		}
	}
	c := &s.cfg
	role := l.core.Status().Role
	switch {
	case c.Timed != nil:
		try(actTick, 0)
	case !c.PreVotes || int(l.rounds) < c.Rounds || role == core.RoleLeader:
		try(actTimeout, 0)
	}
	if c.Timed != nil && c.Timed.Refused && role == core.RoleFollower {
		try(actRefused, 0)
	}
	for i := range l.writes {
		try(actSync, i)
	}
	if s.mayCrash(l) {
		try(actCrash, 0)
	}
	if int(l.spent.wipes) < c.Wipes && (c.CrashOnly == "" || c.CrashOnly == l.id()) {
		try(actWipe, 0)
	}
	if role == core.RoleLeader && int(l.spent.reconfigs) < c.Reconfigs {
		for i := range c.Changes {
			try(actReconfig, i)
		}
	}
	if role == core.RoleLeader && int(l.spent.registers) < c.Registers {
		try(actRegister, 0)
	}
	if role == core.RoleLeader && int(l.spent.transfers) < c.Transfers {
		for i := range c.Nodes {
			if i != l.node {
				try(actTransfer, i)
			}
		}
	}
	return l.steps
}

// withinBounds reports whether the cluster-wide limits on crashes, wipes and other actions still hold after node a
// moves to state to.
func (s *search) withinBounds(st state, a int, to uint32) bool {
	sum := s.locals[to].spent
	for b := range s.cfg.Nodes {
		if b != a {
			o := s.locals[st.at[b]].spent
			sum.crashes += o.crashes
			sum.wipes += o.wipes
			sum.reconfigs += o.reconfigs
			sum.registers += o.registers
			sum.transfers += o.transfers
		}
	}
	c := &s.cfg
	return int(sum.crashes) <= c.Crashes && int(sum.wipes) <= c.Wipes && int(sum.reconfigs) <= c.Reconfigs &&
		int(sum.registers) <= c.Registers && int(sum.transfers) <= c.Transfers
}

// checkReconfigure checks that a leader replaces a configuration only after a majority of that configuration's voters
// has acknowledged it in the current term (R14). It returns false if it finds a violation.
func (s *search) checkReconfigure(i uint32, st state, a int, x step) bool {
	if x.act.kind != actReconfig {
		return true
	}
	was := s.locals[st.at[a]].core.Status()
	have := 0
	for _, m := range was.Cfg.Members {
		if !m.Voter {
			continue
		}
		b := indexOf(m.ID)
		if b == a {
			have++
			continue
		}
		for _, k := range s.locals[st.at[b]].hist.acked {
			if k.term == was.Term && k.key == was.Cfg.Version {
				have++
			}
		}
	}
	if have < was.Cfg.Majority() && s.res.Violation == "" {
		st.at[a] = x.to
		st.parent = i
		st.act = x.act
		st.perm = 0
		s.violated(st,
			fmt.Sprintf("R14: %s replaces configuration %v when %d of the voters %v have acknowledged it in term %d",
				was.Cfg.Members[a].ID, was.Cfg.Version, have, was.Cfg.Voters(), was.Term))
		return false
	}
	return true
}

func (s *search) move(i uint32, st state, a int, to uint32, act action) {
	st.at[a] = to
	st.parent = i
	st.act = act
	s.found(st)
}

func (s *search) found(st state) {
	s.res.Transitions++
	s.canonical(&st)
	if s.add(st) {
		s.check(st)
	}
}

// check checks the invariants in a new state.
func (s *search) check(st state) {
	if s.res.Violation != "" {
		return
	}
	n := s.cfg.Nodes
	holder := -1
	for a := range n {
		l := s.locals[st.at[a]]
		if l.violation != "" {
			s.violated(st, l.violation)
			return
		}
		for b := range a {
			o := s.locals[st.at[b]]
			if l.wonMask&o.wonMask != 0 {
				s.violated(st, fmt.Sprintf("I1: %s and %s both won a term: %v and %v", o.id(), l.id(), o.hist.won,
					l.hist.won))
				return
			}
			for _, x := range l.hist.installed {
				for _, y := range o.hist.installed {
					if x.Version == y.Version && x.Hash() != y.Hash() {
						s.violated(st, fmt.Sprintf("I11: %s and %s made different configurations %v", o.id(), l.id(),
							x.Version))
						return
					}
				}
			}
		}
		if lost := s.lostRegisterResult(st, l); lost != "" {
			s.violated(st, lost)
			return
		}
		if l.lease && s.cfg.Timed != nil {
			if holder >= 0 {
				s.violated(st, fmt.Sprintf("I15: %s and %s hold overlapping leases", idOf(holder), l.id()))
				return
			}
			holder = a
		}
	}
}

// lostRegisterResult checks that a leader's register includes every value that was returned to a caller in an earlier
// term (I19). It returns a description of the violation, or "".
func (s *search) lostRegisterResult(st state, l *nodeState) string {
	if s.cfg.Registers == 0 {
		return ""
	}
	leader := l.core.Status()
	if leader.Role != core.RoleLeader || leader.TakingOver {
		return ""
	}
	for b := range s.cfg.Nodes {
		for _, a := range s.locals[st.at[b]].hist.answered {
			if a.term < leader.Term && !strings.HasPrefix(string(leader.Cfg.Register), a.value) {
				return fmt.Sprintf("I19: %s leads term %d with the register %v, but term %d answered %v", l.id(),
					leader.Term,
					leader.Cfg.Register, a.term, []byte(a.value))
			}
		}
	}
	return ""
}

func (s *search) violated(st state, what string) {
	s.res.Violation = what
	s.res.Trace = s.trace(st)
}

// add stores a state and returns true, or returns false if the state has been seen before.
func (s *search) add(st state) bool {
	if 2*len(s.states) >= len(s.table) {
		s.grow()
	}
	mask := uint64(len(s.table) - 1)
	for h := hashOf(&st) & mask; ; h = (h + 1) & mask {
		x := s.table[h]
		if x == 0 {
			s.states = append(s.states, st)
			s.table[h] = uint32(len(s.states))
			return true
		}
		if o := &s.states[x-1]; o.at == st.at && o.time == st.time {
			return false
		}
	}
}

func (s *search) grow() {
	s.table = make([]uint32, 2*len(s.table))
	mask := uint64(len(s.table) - 1)
	for i := range s.states {
		h := hashOf(&s.states[i]) & mask
		for s.table[h] != 0 {
			h = (h + 1) & mask
		}
		s.table[h] = uint32(i + 1)
	}
}

// hashOf returns the hash that determines a state's slot in the table. It covers only the node states and the time,
// which are what makes two states equal.
func hashOf(st *state) uint64 {
	h := uint64(st.time) + 0x9e3779b97f4a7c15
	for _, x := range st.at {
		h ^= uint64(x)
		h *= 0xff51afd7ed558ccd
		h ^= h >> 32
	}
	return h
}
