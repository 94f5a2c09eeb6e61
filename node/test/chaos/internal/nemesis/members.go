package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/baton-ha/baton/config"
)

func memberKinds() []Kind {
	return []Kind{
		{
			Name: "transfer", Class: Members, MinNodes: 3, Short: true, Momentary: true,
			Text: "an operator transfers leadership", inject: transfer,
		},
		{
			Name: "upgrade", Class: Members, MinNodes: 3, Short: true, Momentary: true, Expect: KeepsLeader,
			Text: "an operator proposes the next version of the application", inject: upgrade,
		},
		{
			Name: "member-leave", Class: Members, MinNodes: 3, Short: true, Expect: KeepsLeader,
			Text: "a follower gives up its vote and is promoted again later", inject: leave(false),
		},
		{
			Name: "leader-leave", Class: Members, MinNodes: 3,
			Text: "the leader gives up its vote and is promoted again later", inject: leave(true),
		},
		{
			Name: "member-remove", Class: Members, MinNodes: 3, Expect: KeepsLeader,
			Text: "a follower is removed, loses its data directory and is added again later", inject: remove,
		},
	}
}

// adminTimeout is the timeout for one admin command.
const adminTimeout = 20 * time.Second

// transfer transfers the leadership to another node. The command may fail because of another fault.
func transfer(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	to := w.others(rng, lead)[0]
	rejected := w.admin(ctx, lead, "leader", "transfer", "--to", w.name(to))
	return &Active{
		Targets: []string{w.name(lead), w.name(to)}, Detail: describeCommand(w.name(lead)+" to "+w.name(to), rejected),
		Rejected: rejected != nil,
		Heal:     func(context.Context) error { return nil },
	}, nil
}

// upgrade proposes the next application version. The chain switches as soon as all voters are ready, and
// [World.WaitHealthy] waits for that. upgrade itself does not wait, so that other faults can coincide with the switch.
func upgrade(ctx context.Context, w *World, _ *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	to := w.Cluster.NextVersion(w.Watcher.Status(lead).ChainVersion)
	if to == "" {
		return nil, ErrNoVictim
	}
	rejected := w.admin(ctx, lead, "upgrade", "propose", "--to", to)
	w.mu.Lock()
	w.version = to
	if rejected != nil {
		w.version = "" // the outcome may be unknown, so the chain may or may not switch
	}
	w.mu.Unlock()
	return &Active{
		Targets: []string{w.name(lead)}, Detail: describeCommand("version "+to+" is proposed", rejected),
		Rejected: rejected != nil,
		Heal:     func(context.Context) error { return nil },
	}, nil
}

func (w *World) admin(ctx context.Context, node int, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	return w.Cluster.Nodes[node].Admin(ctx, args...)
}

// retry runs an admin command on the leader until it succeeds. Other faults can make the first attempts fail.
func (w *World) retry(ctx context.Context, command func(leader int) error) error {
	last := errors.New("the cluster has no leader")
	err := w.waitUntil(ctx, operatorTimeout, func() bool {
		n := w.Watcher.Leader()
		if n == nil {
			return false
		}
		if last = command(n.Index); last != nil {
			wait(ctx, 300*time.Millisecond)
		}
		return last == nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", err, last)
	}
	return nil
}

// operatorTimeout is how long we retry a command that undoes a fault.
const operatorTimeout = 90 * time.Second

// describeCommand describes an admin command for the report, including its error, if any.
func describeCommand(what string, rejected error) string {
	if rejected == nil {
		return what
	}
	return fmt.Sprintf("%s (rejected, or outcome unknown: %v)", what, rejected)
}

func leave(leader bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		i, err := w.reserveVictim(ctx, rng, leader)
		if err != nil {
			return nil, err
		}
		id := w.name(i)
		rejected := w.admin(ctx, i, "member", "leave")
		detail := describeCommand(id+" gives up its vote", rejected)
		heal := func(ctx context.Context) error {
			defer w.release(i)
			promote := func(leader int) error { return w.admin(ctx, leader, "member", "promote", "--id", id) }
			if err := w.retry(ctx, promote); err != nil {
				w.reportViolation("I14: %s cannot be promoted again: %v", id, err)
			}
			return nil
		}
		return &Active{
			Targets: []string{id}, Detail: detail, Rejected: rejected != nil, Heal: heal, order: healByCommand,
		}, nil
	}
}

func remove(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	i, err := w.reserveReplaceable(ctx, rng)
	if err != nil {
		return nil, err
	}
	n := w.Cluster.Nodes[i]
	rejected := w.admin(ctx, lead, "member", "remove", "--id", n.ID)
	detail := describeCommand(n.ID+" is removed", rejected)
	if rejected == nil {
		n.Kill() // its machine is removed too
	}
	heal := func(ctx context.Context) error {
		defer w.release(i)
		if rejected == nil {
			if err := n.WipeData(); err != nil {
				return err
			}
		}
		files, err := config.Program{Name: "baton"}.Load(n.Config)
		if err != nil {
			return err
		}
		self, _ := files.Self()
		add := func(leader int) error {
			if rejected != nil && leader == i { // the removal had no effect, and a leader refuses to add itself
				return nil
			}
			return w.admin(ctx, leader, "member", "add", "--id", n.ID, "--key", self.PublicKey, "--addr", self.Addr)
		}
		if err := w.retry(ctx, add); err != nil {
			w.reportViolation("I14: %s cannot be added again: %v", n.ID, err)
		}
		if rejected != nil {
			return nil
		}
		return w.start(i)
	}
	return &Active{
		Targets: []string{n.ID}, Detail: detail, Rejected: rejected != nil, Heal: heal, order: healByCommand,
	}, nil
}
