package recovery

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// disk models a node's storage. A chain is represented as a string with one byte per block, the block's term. This
// identifies the chain, because two different blocks never share a term and height (R9).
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

func (d disk) status() *NodeStatus {
	s := &NodeStatus{
		Final:    refOf(d.chain[:d.final]),
		Position: Position{Synced: core.Term(d.synced), Tip: refOf(d.chain)},
	}
	for h := d.final + 1; h <= len(d.chain); h++ {
		s.Tail = append(s.Tail, refOf(d.chain[:h]).Hash)
	}
	return s
}

// voterModel describes a cluster of three voters that follow the rules R6 to R10.
type voterModel struct {
	disks     [3]disk
	term      byte
	proposed  string // the current leader's chain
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

func (w voterModel) next() (all []voterModel) {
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
			all = append(all, voterModel{w.disks, w.term + 1, b.chain, len(b.chain), w.committed})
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

// explore calls check for every state that is reachable from first through next, and returns the first error.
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

// checkChoice verifies that choose loses no blocks that a recovery must keep. It tries every state of the model, with
// every set of surviving disks and an archive of every length.
func checkChoice(choose func([]*NodeStatus) *NodeStatus) (states int, err error) {
	return explore(voterModel{}, voterModel.next, func(w voterModel) error {
		for _, left := range [][]disk{nil, w.disks[:1], w.disks[:2], w.disks[:]} { // the model is symmetric
			for archived := range len(w.committed) + 1 {
				archive := disk{chain: w.committed[:archived], final: archived}
				if archived > 0 {
					archive.synced = w.committed[archived-1]
				}
				all := []*NodeStatus{archive.status()}
				want := archived
				for _, d := range left {
					all = append(all, d.status())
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

func TestChainSelectionModel(t *testing.T) {
	states, err := checkChoice(bestChain)
	if err != nil || states < 1000 {
		t.Errorf("%d states: %v", states, err)
	}
	t.Logf("%d states", states)
	for name, compare := range map[string]func(a, b *NodeStatus) int{
		"position":     func(a, b *NodeStatus) int { return a.Position.compare(b.Position) },
		"final height": func(a, b *NodeStatus) int { return int(a.Final.Height) - int(b.Final.Height) },
		"length":       func(a, b *NodeStatus) int { return int(a.Position.Tip.Height) - int(b.Position.Tip.Height) },
	} {
		choose := func(all []*NodeStatus) *NodeStatus { return slices.MaxFunc(all, compare) }
		if _, err := checkChoice(choose); err == nil {
			t.Errorf("the choice by the %s alone loses nothing", name)
		}
	}
}

// If two directories contain the same chain, recovery prefers the one that still has the old blocks. A directory with
// only a state snapshot cannot supply the blocks that a shorter chain is missing.
func TestChoiceHasTheOldBlocks(t *testing.T) {
	d := disk{chain: "\x01\x01\x01", synced: 1, final: 3}
	byState, whole := d.status(), d.status()
	byState.Base = 3
	if chosen := bestChain([]*NodeStatus{byState, whole}); chosen != whole {
		t.Errorf("the chosen chain begins at block %d", chosen.Base)
	}
}

// disputeModel describes a split brain between two nodes of an old cluster and two nodes of a new cluster. Each node
// has at most one dispute.
type disputeModel struct {
	has      [4]bool
	disputes [4]Dispute
	// outranking is the cluster that has the later root-key grant and therefore ignores the other cluster, or -1 if
	// there is none.
	outranking int
}

func (m disputeModel) state(node int) *State {
	if !m.has[node] {
		return &State{}
	}
	return &State{Disputes: []Dispute{m.disputes[node]}}
}

func (m disputeModel) with(node int, s *State) disputeModel {
	if m.has[node] = len(s.Disputes) > 0; m.has[node] {
		m.disputes[node] = s.Disputes[0]
	}
	return m
}

func (m disputeModel) runs(node int) bool { return !m.has[node] || m.disputes[node].Kept }

var clusters = [2]block.Hash{{1}, (&Formation{Term: 5}).clusterID()}

// receive delivers the status of node from to node to. If led is set and the sender is running, the status names a
// leader.
func (m disputeModel) receive(to, from int, led bool, f classification) disputeModel {
	status := &NodeStatus{Cluster: clusters[from/2], State: *m.state(from)}
	if led && m.runs(from) {
		status.Leader = "leader"
	}
	f.ended = f.ended && !m.runs(from/2*2) && !m.runs(from/2*2+1)
	if to/2 != from/2 && m.outranking >= 0 {
		if m.outranking == to/2 {
			return m
		}
		status = status.briefStatus()
		f = classification{outranks: true}
	}
	s := m.state(to)
	s.update(clusters[to/2], 0, status, f)
	return m.with(to, s)
}

func (m disputeModel) keep(node int) disputeModel {
	s := m.state(node)
	s.resolveDisputes(0)
	return m.with(node, s)
}

// spread exchanges statuses between all pairs of the given nodes until nothing changes.
func (m disputeModel) spread(f classification, nodes ...int) disputeModel {
	for before := (disputeModel{outranking: -2}); before != m; {
		before = m
		for _, to := range nodes {
			for _, from := range nodes {
				m = m.receive(to, from, true, f)
			}
		}
	}
	return m
}

func (m disputeModel) next() (all []disputeModel) {
	for i := range 16 {
		to, from := i%4, i/4
		if m.disputes[to].Round < 4 {
			all = append(all, m.keep(to), m.receive(to, from, true, classification{}), m.receive(to, from, false, classification{}),
				m.receive(to, from, false, classification{rival: true}), m.receive(to, from, false, classification{ended: true}))
		}
	}
	return all
}

func (m disputeModel) check() error {
	if m.receive(0, 2, true, classification{}).runs(0) && m.receive(2, 0, true, classification{}).runs(2) {
		return errors.New("I10: both clusters sign after an exchange")
	}
	for _, node := range []int{0, 2} {
		if end := m.spread(classification{}, node, node+1).keep(node).spread(classification{}, node, node+1); !end.runs(node + 1) {
			return fmt.Errorf("F4: the operator of node %d cannot overrule the other cluster", node)
		}
	}
	if m.outranking >= 0 {
		return nil
	}
	all := []int{0, 1, 2, 3}
	settled := m.spread(classification{rival: true}, all...)
	for _, node := range []int{0, 2} {
		other := 2 - node
		end := settled.keep(node).spread(classification{rival: true}, all...)
		if settled.runs(other) && settled.disputes[other].Round > 0 {
			if end.runs(node) || end.runs(other) {
				return fmt.Errorf("F4: both clusters are kept, and one signs: %+v", end)
			}
			end = end.keep(node).spread(classification{rival: true}, all...)
		}
		if !end.runs(node) || !end.runs(node+1) || end.runs(other) || end.runs(other+1) {
			return fmt.Errorf("F4: a decision on node %d ends with %+v", node, end)
		}
	}
	undecided := !slices.ContainsFunc(m.disputes[:], func(d Dispute) bool { return d.Round > 0 })
	if end := m.spread(classification{ended: true}, all...); undecided && (!end.runs(2) || !end.runs(3) || end.runs(0)) {
		return fmt.Errorf("F4: the old cluster has ended, and the state is %+v", end)
	}
	return nil
}

// The model's invariants hold in whatever order the nodes exchange statuses, and on whichever nodes operators decide to
// keep a cluster.
func TestDisputeModel(t *testing.T) {
	total := 0
	for _, outranking := range []int{-1, 0, 1} {
		states, err := explore(disputeModel{outranking: outranking}, disputeModel.next, disputeModel.check)
		if total += states; err != nil {
			t.Error(err)
		}
	}
	if total < 1000 {
		t.Errorf("%d states", total)
	}
}

// An operator can end a halt no matter which dispute round an unknown peer reports.
func TestKeepEndsEveryHalt(t *testing.T) {
	for _, round := range []uint64{0, 1, math.MaxUint64} {
		for cluster := range 2 { // the peer may claim to be a member
			s := &State{}
			forged := Dispute{With: clusters[1-cluster], Serial: math.MaxUint64, Round: round}
			s.update(clusters[0], 7, &NodeStatus{Cluster: clusters[cluster], State: State{Disputes: []Dispute{forged}}},
				classification{})
			if s.haltReason() == "" || s.Disputes[0].Serial != 7 || !s.resolveDisputes(7) || s.haltReason() != "" {
				t.Errorf("round %d: %+v", round, s)
			}
		}
	}
}

// An old cluster is considered ended only if the recovered chain contains all of its committed blocks. The test checks
// this for every state of three voters, every set of halted voters, and every chain that a recovery could have kept.
func TestClusterEndModel(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	ended := 0
	_, err := explore(voterModel{}, voterModel.next, func(w voterModel) error {
		var halted []*NodeStatus
		for i, d := range w.disks { // the model is symmetric
			s := d.status()
			s.Halted = true
			s.Disputes = []Dispute{{}}
			s.Incarnations = Incarnations{Local: core.Inc{byte(i)}, Voters: []core.Inc{{0}, {1}, {2}}}
			halted = append(halted, s)
			for _, source := range w.disks {
				for length := range len(source.chain) + 1 {
					kept := source.chain[:length]
					holds := func(r Ref) bool { return int(r.Height) <= length && r == refOf(kept[:r.Height]) }
					if !classifyCluster(halted, holds).ended {
						continue
					}
					if ended++; !strings.HasPrefix(kept, w.committed) {
						return fmt.Errorf("I16: %d voters have ended the cluster, and %q is kept", i+1, kept)
					}
				}
			}
		}
		return nil
	})
	if err != nil || ended == 0 {
		t.Errorf("%d ends: %v", ended, err)
	}
}

func TestOnlyHaltedVotersEndACluster(t *testing.T) {
	for name, change := range map[string]func(*NodeStatus){
		"":                         func(*NodeStatus) {},
		"its node still runs":      func(s *NodeStatus) { s.Halted = false },
		"it was kept":              func(s *NodeStatus) { s.Disputes[0].Kept = true },
		"its directory is new":     func(s *NodeStatus) { s.Incarnations.Local = core.Inc{9} },
		"its directory is damaged": func(s *NodeStatus) { s.Problems = []string{"damaged"} },
		"it knows other voters": func(s *NodeStatus) {
			s.Incarnations.Version.Ver++
			s.Incarnations.Voters = append(s.Incarnations.Voters, core.Inc{3})
		},
	} {
		var nodes []*NodeStatus
		for i := range byte(2) {
			nodes = append(nodes, &NodeStatus{
				Halted: true, State: State{Disputes: []Dispute{{}}},
				Incarnations: Incarnations{Local: core.Inc{i}, Voters: []core.Inc{{0}, {1}, {2}}},
			})
		}
		change(nodes[1])
		if got := classifyCluster(nodes, func(Ref) bool { return true }).ended; got != (name == "") {
			t.Errorf("%q: ended is %t", name, got)
		}
	}
}

func FuzzDecodeState(f *testing.F) {
	f.Add((&State{
		Intent: &Intent{Addresses: []string{"a"}}, Formation: &Formation{Term: 2},
		Disputes: []Dispute{{}},
	}).encode())
	f.Fuzz(func(t *testing.T, raw []byte) {
		s, err := decodeState(raw)
		if err != nil {
			return
		}
		if again, err := decodeState(s.encode()); err != nil || again.haltReason() != s.haltReason() {
			t.Errorf("%+v becomes %+v: %v", s, again, err)
		}
	})
}

// An attacker with a processor key can neither fill the disk with disputes nor exhaust the round counter, so the
// operator can still decide to keep the cluster.
func TestInventedDisputesAreBounded(t *testing.T) {
	own := block.Hash{1}
	var s State
	for i := range 2 * maxDisputes {
		invented := &NodeStatus{Cluster: block.Hash{2, byte(i)}, Leader: "thief"}
		invented.Disputes = []Dispute{{With: own, Round: math.MaxUint64}}
		s.update(own, 0, invented, classification{})
	}
	if len(s.Disputes) != maxDisputes || s.haltReason() == "" {
		t.Fatalf("%d disputes, idle %q", len(s.Disputes), s.haltReason())
	}
	for _, d := range s.Disputes {
		if d.Round > maxRoundStep {
			t.Errorf("round %d", d.Round)
		}
	}
}
