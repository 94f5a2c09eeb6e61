package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

func clockKinds() []Kind {
	hasFaults := func(_ context.Context, w *World) bool { return w.Injected }
	return []Kind{
		{
			Name: "clock-jump", Class: Clock, MinNodes: 3, Short: true, needs: hasFaults,
			Text: "the leader's wall clock jumps by up to 20 hours in either direction", inject: jumpClock(true),
		},
		{
			Name: "clock-jump-follower", Class: Clock, MinNodes: 3, Short: true, needs: hasFaults, Expect: KeepsLeader,
			Text: "a follower's wall clock jumps by up to 20 hours in either direction", inject: jumpClock(false),
		},
		{
			Name: "clock-jump-stop", Class: Clock, MinNodes: 3, Short: true, needs: hasFaults, Expect: ReplacesLeader,
			Text: "the leader is paused and its wall clock is set back", inject: jumpClockWhileStopped,
		},
	}
}

// offset returns a random offset of up to 20 seconds, minutes or hours.
func offset(rng *rand.Rand) time.Duration {
	unit := []time.Duration{time.Second, time.Minute, time.Hour}[rng.IntN(3)]
	d := time.Duration(1+rng.IntN(20)) * unit
	if rng.IntN(2) == 0 {
		d = -d
	}
	return d
}

func jumpClock(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveVictim(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		n := w.Cluster.Nodes[i]
		d := offset(rng)
		if err := n.ShiftClock(d, max(0, d/2)); err != nil {
			w.release(i)
			return nil, err
		}
		return &Active{
			Targets: []string{n.ID}, Detail: fmt.Sprintf("%s by %v", n.ID, d),
			Heal: func(context.Context) error {
				defer w.release(i)
				return n.ShiftClock(0, 0)
			},
		}, nil
	}
}

// jumpClockWhileStopped pauses the leader and sets its wall clock back by an hour. The leader then resumes with the
// wrong time, possibly after another node has been elected.
func jumpClockWhileStopped(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	a, err := stop(true)(ctx, w, rng)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Node(a.Targets[0])
	heal := a.Heal
	a.Detail = "SIGSTOP, wall clock set back by an hour"
	a.Heal = func(ctx context.Context) error {
		err := heal(ctx)
		wait(ctx, time.Second)
		if back := n.ShiftClock(0, 0); back != nil {
			return back
		}
		return err
	}
	return a, n.ShiftClock(-time.Hour, 0)
}
