package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
)

func processKinds() []Kind {
	supervised := func(_ context.Context, w *World) bool { return w.Watcher.Status(0).SupervisorPID != 0 }
	return []Kind{
		{
			Name: "kill-leader", Class: Process, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader gets SIGKILL and starts again later", inject: kill(true),
		},
		{
			Name: "kill-follower", Class: Process, MinNodes: 3, Short: true, Expect: KeepsLeader,
			Text: "a follower gets SIGKILL and starts again later", inject: kill(false),
		},
		{
			Name: "kill-majority", Class: Process, MinNodes: 3, Exclusive: true, Short: true, Expect: Halts,
			Text: "the leader and others get SIGKILL, so that no majority is left", inject: killMajority,
		},
		{
			Name: "kill-all", Class: Process, MinNodes: 3, Exclusive: true, Short: true, Expect: Halts,
			Text: "all nodes get SIGKILL at the same time", inject: killAll, needs: noneSpared,
		},
		{
			Name: "stop-leader", Class: Process, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader is paused for a few seconds (SIGSTOP, SIGCONT)", inject: stop(true),
		},
		{
			Name: "stop-follower", Class: Process, MinNodes: 3, Short: true, Expect: KeepsLeader,
			Text: "a follower is paused for a few seconds (SIGSTOP, SIGCONT)", inject: stop(false),
		},
		{
			Name: "stutter", Class: Process, MinNodes: 3,
			Text: "the leader is paused repeatedly, each time for about an election timeout", inject: stopRepeatedly,
		},
		{
			Name: "terminate-leader", Class: Process, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader gets SIGTERM, transfers leadership and exits with status 0", inject: terminate(true),
		},
		{
			Name: "terminate-follower", Class: Process, MinNodes: 3, Expect: KeepsLeader,
			Text: "a follower gets SIGTERM and exits with status 0", inject: terminate(false),
		},
		{
			Name: "restart-storm", Class: Process, MinNodes: 3, Exclusive: true, Short: true, Expect: Recovers,
			Text:   "every few hundred milliseconds a random node gets SIGKILL and starts again",
			inject: restartRepeatedly,
		},
		{
			Name: "kill-worker", Class: Process, MinNodes: 3, Short: true, Momentary: true, needs: supervised,
			Text: "the leader's worker gets SIGKILL, and its supervisor starts a new one", inject: killWorker,
		},
		{
			Name: "kill-supervisor", Class: Process, MinNodes: 3, Short: true, needs: supervised, Expect: ReplacesLeader,
			Text: "the leader's supervisor gets SIGKILL, and its worker must exit too", inject: killSupervisor,
		},
	}
}

// reserveVictim reserves the leader or a random follower for a fault.
func (w *World) reserveVictim(ctx context.Context, rng *rand.Rand, leader bool) (int, error) {
	var i int
	var err error
	if leader {
		i, err = w.leader(ctx)
	} else {
		i, err = w.follower(ctx, rng)
	}
	if err != nil {
		return 0, err
	}
	if !w.reserve(i) {
		return 0, ErrNoVictim
	}
	return i, nil
}

// reserveKillable is like reserveVictim, but for faults that may terminate the node's process. It never picks the
// spared node.
func (w *World) reserveKillable(ctx context.Context, rng *rand.Rand, leader bool) (int, error) {
	i, err := w.reserveVictim(ctx, rng, leader)
	if err != nil || !w.spared(i) {
		return i, err
	}
	defer w.release(i)
	if leader {
		return 0, ErrNoVictim
	}
	return w.reserveVictim(ctx, rng, false) // picks a different node, because i is still reserved
}

// restartOnHeal returns an active fault for nodes that have been stopped. Healing it restarts them.
func (w *World) restartOnHeal(detail string, is ...int) *Active {
	a := &Active{Detail: detail, Heal: func(context.Context) error {
		defer w.release(is...)
		return w.start(is...)
	}}
	for _, i := range is {
		a.Targets = append(a.Targets, w.label(i))
	}
	return a
}

func kill(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveKillable(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		w.Cluster.Nodes[i].Kill()
		return w.restartOnHeal("SIGKILL", i), nil
	}
}

func (w *World) killEach(is []int) {
	for _, i := range is {
		w.Cluster.Nodes[i].SignalKill()
	}
	for _, i := range is {
		w.Cluster.Nodes[i].Kill()
	}
}

func killMajority(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	is := append([]int{lead}, slices.DeleteFunc(w.others(rng, lead), w.spared)[:len(w.Cluster.Nodes)/2]...)
	if w.spared(lead) || !w.reserve(is...) {
		return nil, ErrNoVictim
	}
	w.killEach(is)
	return w.restartOnHeal("SIGKILL to "+w.name(is...), is...), nil
}

func killAll(_ context.Context, w *World, _ *rand.Rand) (*Active, error) {
	all := w.nodes()
	if !w.reserve(all...) {
		return nil, ErrNoVictim
	}
	w.killEach(all)
	return w.restartOnHeal("SIGKILL to all", all...), nil
}

func stop(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveVictim(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		n := w.Cluster.Nodes[i]
		w.setPaused(i, true)
		if err := n.Signal(syscall.SIGSTOP); err != nil {
			w.setPaused(i, false)
			w.release(i)
			return nil, fmt.Errorf("%w: %w", ErrNoVictim, err)
		}
		return &Active{Targets: []string{n.ID}, Detail: "SIGSTOP", Heal: func(context.Context) error {
			defer w.release(i)
			defer w.setPaused(i, false)
			return n.Signal(syscall.SIGCONT)
		}}, nil
	}
}

func stopRepeatedly(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	i, err := w.reserveVictim(ctx, rng, true)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Nodes[i]
	seed := rng.Uint64()
	end := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		rng := rand.New(rand.NewPCG(seed, 0))
		for {
			if err := n.Signal(syscall.SIGSTOP); err != nil {
				done <- err
				return
			}
			over := pause(end, time.Duration(50+rng.IntN(600))*time.Millisecond)
			if err := n.Signal(syscall.SIGCONT); err != nil {
				done <- err
				return
			}
			if over || pause(end, time.Duration(20+rng.IntN(300))*time.Millisecond) {
				done <- nil
				return
			}
		}
	}()
	return &Active{Targets: []string{n.ID}, Detail: "SIGSTOP and SIGCONT", Heal: func(context.Context) error {
		defer w.release(i)
		close(end)
		return <-done
	}}, nil
}

// terminateTimeout is how long a node may take to transfer leadership, finish its in-flight requests and exit.
const terminateTimeout = 60 * time.Second

func terminate(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveKillable(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		took, err := w.Cluster.Nodes[i].Terminate(context.Background(), terminateTimeout)
		if err != nil {
			w.reportViolation("SIGTERM: %v", err)
		}
		return w.restartOnHeal(fmt.Sprintf("SIGTERM, exited after %v", took.Round(time.Millisecond)), i), nil
	}
}

func restartRepeatedly(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	all := slices.DeleteFunc(w.nodes(), w.spared)
	if !w.reserve(all...) {
		return nil, ErrNoVictim
	}
	seed := rng.Uint64()
	end := make(chan struct{})
	done := make(chan struct{})
	kills := 0
	var errs []error
	go func() {
		defer close(done)
		rng := rand.New(rand.NewPCG(seed, 0))
		for !pause(end, time.Duration(100+rng.IntN(500))*time.Millisecond) {
			i := all[rng.IntN(len(all))]
			w.Cluster.Nodes[i].Kill()
			kills++
			if pause(end, time.Duration(rng.IntN(200))*time.Millisecond) {
				return
			}
			if err := w.start(i); err != nil {
				errs = append(errs, err)
				return
			}
		}
	}()
	return &Active{Targets: []string{"all"}, Detail: "repeated SIGKILL and start", Heal: func(context.Context) error {
		defer w.release(all...)
		close(end)
		<-done
		return errors.Join(append(errs, w.start(all...))...)
	}}, nil
}

func killWorker(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	i, err := w.reserveKillable(ctx, rng, true)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Nodes[i]
	if !n.KillWorker() {
		w.release(i)
		return nil, ErrNoVictim
	}
	return &Active{Targets: []string{n.ID}, Detail: "SIGKILL to the worker", Heal: func(context.Context) error {
		defer w.release(i)
		return w.start(i)
	}}, nil
}

// orphanLimit is how long a worker may outlive its supervisor.
const orphanLimit = 30 * time.Second

func killSupervisor(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	i, err := w.reserveKillable(ctx, rng, true)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Nodes[i]
	worker := n.KillSupervisor()
	if worker == 0 {
		w.release(i)
		return nil, ErrNoVictim
	}
	heal := func(ctx context.Context) error {
		defer w.release(i)
		// The worker shuts down gracefully, which can take seconds during another fault. systemd would also wait for
		// it.
		err := w.Watcher.Await(ctx, orphanLimit, "the end of the worker", func() bool {
			return !cluster.OrphanRuns(worker)
		})
		n.Kill() // reaps the worker
		return errors.Join(err, w.start(i))
	}
	return &Active{Targets: []string{w.label(i)}, Detail: "SIGKILL to the supervisor", Heal: heal}, nil
}
