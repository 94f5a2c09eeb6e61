package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
)

// detectionTimeout is how long the cluster status may take to report a slow or corrupt node. It is three times the
// promised time, because other processes may be keeping the machine busy.
const detectionTimeout = 45 * time.Second

// degradedKinds returns the faults that degrade a node without stopping it. The kinds that check the cluster status
// last until the status reports the node, which is slow. They are therefore left out of short runs, and out of soak
// runs, which need many faults to find leaks.
func degradedKinds() []Kind {
	return []Kind{
		{
			Name: "narrow-links", Class: Network, MinNodes: 3, Short: true,
			Text: "each node can send only 10 to 20 Mbit/s to the others", inject: narrowLinks,
		},
		{
			Name: "far-leader", Class: Network, MinNodes: 3, Exclusive: true, needs: noneSpared,
			Text:   "the leader's links add 50 ms of latency in each direction; status must report it",
			inject: slowLeaderLinks(fabric.Rule{Delay: 50 * time.Millisecond}, slowOrDistant()),
		},
		{
			Name: "lossy-leader", Class: Network, MinNodes: 3, Exclusive: true, needs: noneSpared,
			Text:   "the leader's links lose a quarter of the packets; status must report it",
			inject: slowLeaderLinks(fabric.Rule{Loss: 0.25}, problem(api.ReasonSlow)),
		},
		{
			Name: "starved-leader", Class: Process, MinNodes: 3, Exclusive: true, needs: noneSpared,
			Text: "the leader runs for only 5 ms in each 100 ms; status must report it", inject: throttleLeader,
		},
	}
}

func narrowLinks(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	mbit, all := 10+rng.IntN(11), w.nodes()
	return w.linkFault(fmt.Sprintf("%d Mbit/s", mbit), all, oneWay(all, all, fabric.Rule{Bandwidth: mbit * 1e6 / 8})),
		nil
}

func slowLeaderLinks(rule fabric.Rule, want symptom) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		w.awaitFast(ctx)
		lead, err := w.leader(ctx)
		if err != nil {
			return nil, err
		}
		a := w.linkFault("the links of "+w.name(lead), []int{lead}, bothWays([]int{lead}, w.others(rng, lead), rule))
		w.expectSymptom(ctx, lead, want)
		return a, nil
	}
}

// throttleLeader repeatedly pauses and resumes the leader, like a CPU quota.
func throttleLeader(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	w.awaitFast(ctx)
	i, err := w.reserveVictim(ctx, rng, true)
	if err != nil {
		return nil, err
	}
	n, end, done := w.Cluster.Nodes[i], make(chan struct{}), make(chan error, 1)
	go func() {
		var err error
		for err == nil && !pause(end, 5*time.Millisecond) {
			err = n.Signal(syscall.SIGSTOP)
			pause(end, 95*time.Millisecond)
			err = errors.Join(err, n.Signal(syscall.SIGCONT))
		}
		done <- err
	}()
	w.expectSymptom(ctx, i, problem(api.ReasonSlow))
	return &Active{Targets: []string{n.ID}, Detail: "5 % of the time", Heal: func(context.Context) error {
		defer w.release(i)
		close(end)
		return <-done
	}}, nil
}

// symptom is something that the cluster status can report about a member.
type symptom struct {
	name    string
	matches func(api.ClusterMember) bool
}

// problem returns the symptom of a member that has a health problem with the given reason.
func problem(reason api.Reason) symptom {
	return symptom{string(reason), func(m api.ClusterMember) bool {
		return slices.ContainsFunc(m.Problems, func(p api.Problem) bool { return p.Reason == reason })
	}}
}

// slowOrDistant returns the symptom of a member that is slow, or far from the others. Distance is a health problem
// only while the member leads.
func slowOrDistant() symptom {
	return symptom{"slow or distant", func(m api.ClusterMember) bool {
		return m.Distant || problem(api.ReasonSlow).matches(m)
	}}
}

// hasSymptom fetches the cluster status from another node, and reports whether it lists s for node i.
func (w *World) hasSymptom(ctx context.Context, i int, s symptom) (c api.Cluster, has bool) {
	other := w.Cluster.Nodes[(i+1)%len(w.Cluster.Nodes)]
	_ = other.GetJSON(ctx, time.Second, "/v1/cluster", &c) // on error, c lists no members
	return c, slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool {
		return m.ID == w.label(i) && s.matches(m)
	})
}

// awaitFast waits until no node is still reported as slow or distant because of an earlier fault.
func (w *World) awaitFast(ctx context.Context) {
	for _, i := range w.nodes() {
		_ = w.waitUntil(ctx, detectionTimeout, func() bool {
			_, slow := w.hasSymptom(ctx, i, slowOrDistant())
			return !slow
		})
	}
}

// expectSymptom waits until the cluster status reports s for node i, or the node exits.
func (w *World) expectSymptom(ctx context.Context, i int, s symptom) {
	n, startedAt := w.Cluster.Nodes[i], time.Now()
	var c api.Cluster
	err := w.waitUntil(ctx, detectionTimeout, func() (named bool) {
		c, named = w.hasSymptom(ctx, i, s)
		return named || !n.Running()
	})
	if err != nil && ctx.Err() == nil {
		w.reportViolation("status did not report %s as %s within %v: %+v", n.ID, s.name, detectionTimeout, c.Verdict)
	} else if err == nil && n.Running() {
		w.Log("          status reports %s as %s after %.1f s; the leader is %s", n.ID, s.name,
			time.Since(startedAt).Seconds(), c.Leader)
	}
}

// expectCorruption reads blocks from node i for a few seconds. If the node detects corruption, the cluster status must
// report it.
func (w *World) expectCorruption(ctx context.Context, i int) {
	n := w.Cluster.Nodes[i]
	_ = w.waitUntil(ctx, detectionTimeout, func() bool { return !n.Running() || w.Watcher.Status(i).Up })
	reading, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for h := w.Watcher.Status(i).Height; h > 0 && reading.Err() == nil; h -= min(h, 4) { // neighbours share sectors
		_, _ = n.Get(reading, fmt.Sprint("/v1/blocks/", h)) // corruption shows up in the metric below
	}
	if found, err := n.Metric(ctx, "baton_corruptions_total"); err == nil && found > 0 {
		w.expectSymptom(ctx, i, problem(api.ReasonCorrupt))
	}
}
