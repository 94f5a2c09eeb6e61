package nemesis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
)

// World is the system that faults act on: the cluster, its network and its load.
type World struct {
	Cluster *cluster.Cluster
	Watcher *localnet.Watcher
	Fabric  *fabric.Fabric
	Load    *load.Load
	// Home is the fabric index of baton-chaos's own device, which all clients use.
	Home int
	// Injected is set if the nodes were built with the `faults` tag, which enables clock and disk faults.
	Injected bool
	// Spared, if not nil, is a node whose process is never terminated. It is still subject to all other faults.
	Spared *localnet.Node
	// ElectionTimeout is the nodes' election.timeout.
	ElectionTimeout time.Duration
	// Log prints a line about the progress of the run.
	Log func(format string, args ...any)

	stalls *stallDetector // set by Run

	mu       sync.Mutex
	layers   map[int][]linkRule
	next     int
	victims  map[int]bool
	paused   map[int]bool // stopped by SIGSTOP
	findings []Finding
	version  string // the last proposed version of the application, "" for none
}

type linkRule struct {
	from, to int
	rule     fabric.Rule
}

// ErrNoVictim is returned if no node is currently eligible for the fault.
var ErrNoVictim = errors.New("no node is available for this fault")

func (w *World) nodes() []int {
	all := make([]int, len(w.Cluster.Nodes))
	for i := range all {
		all[i] = i
	}
	return all
}

func (w *World) spared(i int) bool { return w.Cluster.Nodes[i].Node == w.Spared }

// noneSpared is the precondition for faults that are left out of runs with a spared node.
func noneSpared(_ context.Context, w *World) bool { return w.Spared == nil }

// name returns the names of nodes, joined by "+".
func (w *World) name(is ...int) string {
	names := make([]string, len(is))
	for i, n := range is {
		names[i] = w.label(n)
	}
	return strings.Join(names, "+")
}

func (w *World) label(i int) string {
	if i == w.Home {
		return "clients"
	}
	return w.Cluster.Nodes[i].ID
}

// addRules applies rules to links. The returned function removes them; the rules of other faults stay.
func (w *World) addRules(rules ...linkRule) (heal func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.layers == nil {
		w.layers = map[int][]linkRule{}
	}
	w.next++
	id := w.next
	w.layers[id] = rules
	w.apply(rules)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.layers, id)
		w.apply(rules)
	}
}

// apply sets each link in rules to the combination of all current rules for it.
func (w *World) apply(rules []linkRule) {
	for _, r := range rules {
		sum := fabric.Rule{}
		for _, layer := range w.layers {
			for _, l := range layer {
				if l.from == r.from && l.to == r.to {
					sum = merge(sum, l.rule)
				}
			}
		}
		w.Fabric.Set(r.from, r.to, sum)
	}
}

// LimitsThroughput reports whether a fault currently makes any link lossy or narrow.
func (w *World) LimitsThroughput() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, layer := range w.layers {
		for _, l := range layer {
			if l.rule.Loss > 0 || l.rule.Bandwidth > 0 {
				return true
			}
		}
	}
	return false
}

// merge combines the rules of two faults on one link. The stronger value applies, and delays are added.
func merge(a, b fabric.Rule) fabric.Rule {
	m := fabric.Rule{
		Cut: a.Cut, Loss: max(a.Loss, b.Loss), Repeat: max(a.Repeat, b.Repeat),
		Delay: a.Delay + b.Delay, Jitter: max(a.Jitter, b.Jitter), MaxBytes: a.MaxBytes,
		Bandwidth: cmp.Or(a.Bandwidth, b.Bandwidth),
	}
	if m.Cut == fabric.Connected || b.Cut == fabric.Drop {
		m.Cut = b.Cut
	}
	if a.Cut == fabric.Drop {
		m.Cut = fabric.Drop
	}
	if m.MaxBytes == 0 || b.MaxBytes > 0 && b.MaxBytes < m.MaxBytes {
		m.MaxBytes = b.MaxBytes
	}
	return m
}

// bothWays applies rule to every link between a node in a and a node in b, in both directions.
func bothWays(a, b []int, rule fabric.Rule) []linkRule {
	return append(oneWay(a, b, rule), oneWay(b, a, rule)...)
}

// oneWay applies rule to every link that leads from a node in from to a node in to.
func oneWay(from, to []int, rule fabric.Rule) []linkRule {
	var out []linkRule
	for _, i := range from {
		for _, j := range to {
			if i != j {
				out = append(out, linkRule{i, j, rule})
			}
		}
	}
	return out
}

// reserve marks nodes as victims, so that no other fault picks them. If any of them is already a victim, it marks none
// and returns false.
func (w *World) reserve(is ...int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.victims == nil {
		w.victims = map[int]bool{}
		w.paused = map[int]bool{}
	}
	for _, i := range is {
		if w.victims[i] {
			return false
		}
	}
	for _, i := range is {
		w.victims[i] = true
	}
	return true
}

func (w *World) release(is ...int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range is {
		delete(w.victims, i)
	}
}

func (w *World) setPaused(i int, on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if on {
		w.paused[i] = true
	} else {
		delete(w.paused, i)
	}
}

// isAwake reports whether node i is running and not paused.
func (w *World) isAwake(i int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Cluster.Nodes[i].Running() && !w.paused[i]
}

// Finding explains why a fault did not pass.
type Finding struct {
	Result checker.Result `json:"result"`
	Text   string         `json:"text"`
}

// report logs and records a finding.
func (w *World) report(result checker.Result, format string, args ...any) {
	f := Finding{result, fmt.Sprintf(format, args...)}
	w.Log("          %s: %s", f.Result, f.Text)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings = append(w.findings, f)
}

// reportViolation records behaviour that a correct cluster never shows.
func (w *World) reportViolation(format string, args ...any) { w.report(checker.Fail, format, args...) }

// takeFindings returns the findings that were recorded since the previous call.
func (w *World) takeFindings() []Finding {
	w.mu.Lock()
	defer w.mu.Unlock()
	findings := w.findings
	w.findings = nil
	return findings
}

// majority reports whether some running node is connected in both directions to enough running nodes to form a
// majority. If so, the cluster must make progress (I14).
func (w *World) majority() bool {
	n := len(w.Cluster.Nodes)
	whole := func(i, j int) bool {
		a := w.Fabric.Get(i, j)
		b := w.Fabric.Get(j, i)
		return a.Cut == fabric.Connected && b.Cut == fabric.Connected && a.MaxBytes == 0 && b.MaxBytes == 0
	}
	for i := range n {
		if !w.isAwake(i) {
			continue
		}
		count := 1
		for j := range n {
			if j != i && w.isAwake(j) && whole(i, j) {
				count++
			}
		}
		if 2*count > n {
			return true
		}
	}
	return false
}

// leaderTimeout is how long a fault waits for a leader that is not yet a victim.
const leaderTimeout = 5 * time.Second

// leader waits for a leader that is not a victim.
func (w *World) leader(ctx context.Context) (int, error) {
	found := -1
	err := w.waitUntil(ctx, leaderTimeout, func() bool {
		n := w.Watcher.Leader()
		if n == nil {
			return false
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.victims[n.Index] {
			return false
		}
		found = n.Index
		return true
	})
	if err != nil {
		return 0, fmt.Errorf("%w: no leader is available", ErrNoVictim)
	}
	return found, nil
}

// follower returns a random running node that is neither the leader nor a victim.
func (w *World) follower(ctx context.Context, rng *rand.Rand) (int, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		lead = -1
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	var fit []int
	for i := range w.Cluster.Nodes {
		if i != lead && !w.victims[i] && w.Cluster.Nodes[i].Running() {
			fit = append(fit, i)
		}
	}
	if len(fit) == 0 {
		return 0, ErrNoVictim
	}
	return fit[rng.IntN(len(fit))], nil
}

// waitUntil waits until ok returns true. It returns an error if that takes longer than limit.
func (w *World) waitUntil(ctx context.Context, limit time.Duration, ok func() bool) error {
	return w.Watcher.Await(ctx, limit, "the cluster", ok)
}

// wait waits for d or until ctx ends.
func wait(ctx context.Context, d time.Duration) { _ = localnet.Sleep(ctx, d) }

// start starts any of the given nodes that are not running. This includes nodes that exited on their own, which systemd
// would also restart.
func (w *World) start(is ...int) error {
	var errs []error
	for _, i := range is {
		errs = append(errs, w.Cluster.Nodes[i].Start())
	}
	return errors.Join(errs...)
}
