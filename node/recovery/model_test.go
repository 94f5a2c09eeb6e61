package recovery

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// In the model a chain is a string with the term of each block. R9 makes that unique.
type disk struct {
	chain  string
	synced byte
	final  int
}

func refOf(chain string) (r Ref) {
	r.Height = block.Height(len(chain))
	copy(r.Hash[:], chain)
	return r
}

func (d disk) survey() *Survey {
	s := &Survey{Final: refOf(d.chain[:d.final]), Position: Position{Synced: core.Term(d.synced), Tip: refOf(d.chain)}}
	for h := d.final + 1; h <= len(d.chain); h++ {
		s.Tail = append(s.Tail, refOf(d.chain[:h]).Hash)
	}
	return s
}

// world is a cluster of three voters that follow R6 to R10.
type world struct {
	disks     [3]disk
	term      byte
	proposed  string // the chain of the leader of term
	take      int
	committed string
}

const modelTerms = 3

func modelHeight() int {
	if testing.Short() {
		return 2
	}
	return 3
}

func (w world) next() (all []world) {
	if w.term > 0 && len(w.proposed) < modelHeight() {
		n := w
		n.proposed += string(rune(w.term))
		all = append(all, n)
	}
	for i, a := range w.disks {
		b := w.disks[(i+1)%3]
		if h := min(len(a.chain), len(b.chain)); a.synced == w.term && b.synced == w.term && h > len(w.committed) {
			n := w
			n.committed = w.proposed[:h]
			all = append(all, n)
		}
		if w.term < modelTerms { // a and b elect a leader
			if a.synced > b.synced || a.synced == b.synced && len(a.chain) > len(b.chain) {
				b = a
			}
			all = append(all, world{w.disks, w.term + 1, b.chain, len(b.chain), w.committed})
		}
		n := w // a follows the leader
		n.disks[i] = disk{w.proposed[:w.take], w.term, a.final}
		if a.synced == w.term {
			n.disks[i].chain = w.proposed[:min(len(a.chain)+1, len(w.proposed))]
		}
		all = append(all, n)
		if h := a.final + 1; h <= min(len(a.chain), len(w.committed)) && a.chain[:h] == w.committed[:h] {
			n = w
			n.disks[i].final = h
			all = append(all, n)
		}
	}
	return all
}

// explore calls check for each state that next reaches, and returns the first error.
func explore[S comparable](first S, next func(S) []S, check func(S) error) (states int, err error) {
	seen := map[S]bool{first: true}
	for queue := []S{first}; len(queue) > 0; queue = queue[1:] {
		if err := check(queue[0]); err != nil {
			return len(seen), fmt.Errorf("%+v: %w", queue[0], err)
		}
		for _, s := range next(queue[0]) {
			if !seen[s] {
				seen[s] = true
				queue = append(queue, s)
			}
		}
	}
	return len(seen), nil
}

// checkChoice recovers each state of the model from each set of disks, together with an archive of each length.
func checkChoice(choose func([]*Survey) *Survey) (states int, err error) {
	return explore(world{}, world.next, func(w world) error {
		for _, left := range [][]disk{nil, w.disks[:1], w.disks[:2], w.disks[:]} { // the model is symmetric
			for archived := range len(w.committed) + 1 {
				archive := disk{chain: w.committed[:archived], final: archived}
				if archived > 0 {
					archive.synced = w.committed[archived-1]
				}
				all := []*Survey{archive.survey()}
				want := archived
				for _, d := range left {
					all = append(all, d.survey())
					want = max(want, d.final)
				}
				if len(left) >= 2 {
					want = len(w.committed) // a majority loses nothing
				}
				if tip := choose(all).Position.Tip; string(tip.Hash[:want]) != w.committed[:want] {
					return fmt.Errorf("I16: %d disks and %d archived blocks lose block %d", len(left), archived, want)
				}
			}
		}
		return nil
	})
}

func TestModelOfTheChoice(t *testing.T) {
	states, err := checkChoice(func(all []*Survey) *Survey { _, chosen := best(all); return chosen })
	if err != nil || states < 1000 {
		t.Errorf("%d states: %v", states, err)
	}
	t.Logf("%d states", states)
	for name, compare := range map[string]func(a, b *Survey) int{
		"position":     func(a, b *Survey) int { return a.Position.compare(b.Position) },
		"final height": func(a, b *Survey) int { return int(a.Final.Height) - int(b.Final.Height) },
		"length":       func(a, b *Survey) int { return int(a.Position.Tip.Height) - int(b.Position.Tip.Height) },
	} {
		if _, err := checkChoice(func(all []*Survey) *Survey { return slices.MaxFunc(all, compare) }); err == nil {
			t.Errorf("the choice by the %s alone loses nothing", name)
		}
	}
}

// A founder that has adopted the best chain by its state must not become the source for one that needs blocks.
func TestChoiceHasTheOldBlocks(t *testing.T) {
	d := disk{chain: "\x01\x01\x01", synced: 1, final: 3}
	byState, whole := d.survey(), d.survey()
	byState.Base = 3
	if _, chosen := best([]*Survey{byState, whole}); chosen != whole {
		t.Errorf("the chosen chain begins at block %d", chosen.Base)
	}
}

// Two nodes of an old cluster and two of a new one exchange surveys in any order, and operators decide on any node.
// Two nodes of different clusters never both sign after an exchange, and an operator can always end a halt of all.
func TestModelOfDisputes(t *testing.T) {
	type nodes [4]Dispute
	clusters := [2]block.Hash{{1}, (&Founding{Term: 5}).clusterID()}
	state := func(d Dispute) *State {
		if d.Round == 0 {
			return &State{}
		}
		return &State{Disputes: []Dispute{d}}
	}
	receive := func(n nodes, to, from int, alive bool) nodes {
		survey := &Survey{Cluster: clusters[from/2], State: *state(n[from])}
		if s := state(n[to]); s.learn(clusters[to/2], survey, alive) {
			n[to] = s.Disputes[0]
		}
		return n
	}
	keep := func(n nodes, on int) nodes {
		if s := state(n[on]); s.keep(clusters[on/2]) {
			n[on] = s.Disputes[0]
		}
		return n
	}
	spread := func(n nodes) nodes {
		for i := range 3 * 16 {
			n = receive(n, i%4, i/4%4, true)
		}
		return n
	}
	signs := func(d Dispute) bool { return state(d).idle() == "" }
	states, err := explore(nodes{}, func(n nodes) (all []nodes) {
		for i := range 16 {
			all = append(all, receive(n, i%4, i/4, false), receive(n, i%4, i/4, true))
			if n[i%4].Round < 5 {
				all = append(all, keep(n, i%4))
			}
		}
		return all
	}, func(n nodes) error {
		if signs(receive(n, 0, 2, false)[0]) && signs(receive(n, 2, 0, false)[2]) {
			return fmt.Errorf("I10: both clusters sign")
		}
		end := spread(keep(spread(n), 0))
		if signs(end[0]) != signs(end[1]) || signs(end[2]) != signs(end[3]) || signs(end[0]) == signs(end[2]) {
			return fmt.Errorf("a decision ends with %+v", end)
		}
		return nil
	})
	if err != nil || states < 1000 {
		t.Errorf("%d states: %v", states, err)
	}
}

func FuzzDecodeState(f *testing.F) {
	f.Add((&State{Order: &Order{Nodes: []string{"a"}}, Founding: &Founding{Term: 2}, Disputes: []Dispute{{}}}).encode())
	f.Fuzz(func(t *testing.T, raw []byte) {
		s, err := decodeState(raw)
		if err != nil {
			return
		}
		if again, err := decodeState(s.encode()); err != nil || again.idle() != s.idle() {
			t.Errorf("%+v becomes %+v: %v", s, again, err)
		}
	})
}
