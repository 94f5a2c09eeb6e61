package model

import (
	"fmt"
	"hash/maphash"
	"math"
	"slices"
)

// edge is the step by which the search has first reached a state.
type edge struct {
	from            int32 // index of the edge to the state before
	step, node, arg uint8
}

// search visits all reachable states, and returns their number. If a state breaks an invariant, search also returns a
// shortest schedule that leads there.
//
// States that differ only in the names of the nodes count as one. The search remembers 64-bit hashes: with ten million
// states, it misses a state in about one of 100,000 runs.
func (m *model) search() (states int, schedule []string) {
	steps := m.steps()
	seed := maphash.MakeSeed()
	renamings := renamingsOf(m.nodes)
	seen := map[uint64]struct{}{}
	isNew := func(s *state) bool {
		least := uint64(math.MaxUint64)
		for i := range renamings {
			least = min(least, maphash.Comparable(seed, renamings[i].apply(s)))
		}
		before := len(seen)
		seen[least] = struct{}{}
		return len(seen) > before
	}
	edges := []edge{{}}
	queue := []state{m.initial()}
	var next state
	for from := int32(0); len(queue) > 0; from++ {
		next = queue[0]
		if next.twoLeaders || next.fork {
			for ; from > 0; from = edges[from].from {
				e := edges[from]
				schedule = slices.Insert(schedule, 0, fmt.Sprintf(steps[e.step].format, e.node, e.arg))
			}
			return len(edges), append(schedule, fmt.Sprintf("two leaders: %t, fork: %t", next.twoLeaders, next.fork))
		}
		for k, step := range steps {
			for i := range m.nodes {
				for arg := range step.args {
					if !step.do(&next, i, arg) {
						continue
					}
					if isNew(&next) {
						queue = append(queue, next)
						edges = append(edges, edge{from, uint8(k), uint8(i), uint8(arg)})
					}
					next = queue[0]
				}
			}
		}
		queue = queue[1:]
	}
	return len(edges), nil
}

// renaming is a permutation of the nodes, with its effect on each set.
type renaming struct {
	nodes []int
	sets  [1 << maxNodes]set
}

func renamingsOf(nodes int) (all []renaming) {
	if nodes == 0 {
		return []renaming{{}}
	}
	for _, shorter := range renamingsOf(nodes - 1) {
		for at := range nodes {
			r := renaming{nodes: slices.Insert(slices.Clone(shorter.nodes), at, nodes-1)}
			for s := range r.sets {
				for from, to := range r.nodes {
					if set(s).has(from) {
						r.sets[s] |= only(to)
					}
				}
			}
			all = append(all, r)
		}
	}
	return all
}

func (r *renaming) apply(s *state) state {
	renamed := *s
	for from, to := range r.nodes {
		n := &renamed.nodes[to]
		*n = s.nodes[from]
		n.cfg.voters = r.sets[n.cfg.voters]
		n.votes = r.sets[n.votes]
		n.cfgAcked = r.sets[n.cfgAcked]
		for h, acked := range n.acked {
			n.acked[h] = r.sets[acked]
		}
	}
	for t := range s.terms {
		for v, voters := range s.terms[t].voters {
			renamed.terms[t].voters[v] = r.sets[voters]
		}
	}
	return renamed
}
