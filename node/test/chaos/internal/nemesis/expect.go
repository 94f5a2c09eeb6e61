package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// Expectation is what a correct cluster does while a fault lasts.
type Expectation int

const (
	// Serves means that every client gets a receipt for a payment that it first sent during the fault. Any node may
	// lead. It is the default.
	Serves Expectation = iota
	// KeepsLeader is like Serves, but no node may start an election, either during the fault or when it heals (R4).
	KeepsLeader
	// ReplacesLeader is like Serves, but the leader must step down promptly (R18), and its successor must remain the
	// leader when the fault heals (R4).
	ReplacesLeader
	// Undisturbed is like KeepsLeader, but the kind observes the cluster itself, with [World.expectUndisturbed].
	Undisturbed
	// Halts means that the leader steps down, and that no new payment is acknowledged.
	Halts
	// Recovers is for faults that may or may not leave a working majority. The cluster only has to remain safe, and to
	// recover afterwards.
	Recovers
)

func (e Expectation) String() string {
	return [...]string{"serves", "keeps-leader", "replaces-leader", "undisturbed", "halts", "recovers"}[e]
}

// HasStableLeader reports whether e forbids any further election once the cluster has adjusted to the fault.
func (e Expectation) HasStableLeader() bool { return e == KeepsLeader || e == ReplacesLeader }

// isCleanCut reports whether k only cuts links or stops processes, so that [World.majority] knows its whole effect.
func (k Kind) isCleanCut() bool {
	return k.Expect.HasStableLeader() && (k.Class == Network || k.Class == Process)
}

// expectationTimeout is how long the cluster may take to meet an expectation. The fault stays active meanwhile, so a
// busy machine only prolongs it.
const expectationTimeout = 45 * time.Second

// trial is one injection of a fault, or of two overlapping faults, from its start until the cluster has recovered.
type trial struct {
	expect     Expectation
	leaderTerm uint64 // the leader's term before the fault
	maxTerm    uint64 // the highest term that the fault justifies
	// suspicion describes behaviour that either a bug or a busy machine can cause, such as a needless election. See
	// [streak] for how the two are told apart.
	suspicion error
}

func (t *trial) suspect(err error) {
	if t.suspicion == nil {
		t.suspicion = err
	}
}

// hold lets the active faults last for at least d, and until the cluster has met the trial's expectation.
func (w *World) hold(ctx context.Context, t *trial, d time.Duration) {
	start := time.Now()
	if t.expect.HasStableLeader() {
		d = max(d, 3*w.ElectionTimeout) // every node that misses the leader must get the chance to campaign
	}
	if t.expect == ReplacesLeader && !w.expectSuccessor(ctx, t) {
		return
	}
	wait(ctx, d-time.Since(start))
	switch t.expect {
	case Serves, KeepsLeader, ReplacesLeader:
		w.expectService(ctx, start)
	case Halts:
		w.expect(ctx, func() error { return w.checkSteppedDown(ctx, w.highestTerm()) })
		if !w.Load.FirstAck(start).IsZero() {
			w.reportViolation("R10: a new payment was acknowledged without a majority")
		}
	case Undisturbed, Recovers:
	}
}

// expect waits until check succeeds. If that takes too long, it reports a violation and returns false.
func (w *World) expect(ctx context.Context, check func() error) bool {
	var unmet error
	err := w.waitUntil(ctx, expectationTimeout, func() bool {
		unmet = check()
		return unmet == nil
	})
	if err != nil && ctx.Err() == nil {
		w.reportViolation("%v within %v (%v)", unmet, expectationTimeout, err)
	}
	return err == nil
}

// expectService waits until every client has a receipt for a payment that it first sent after since, and payments are
// still being acknowledged.
func (w *World) expectService(ctx context.Context, since time.Time) {
	acks := w.Load.Acks()
	w.expect(ctx, func() error {
		if w.Load.Acks() == acks {
			return errors.New("I14: no payment was acknowledged")
		}
		if _, served := w.Load.LongestWait(since); !served {
			return errors.New("I14: not every client got a new payment acknowledged")
		}
		return nil
	})
}

// expectSuccessor waits for a new leader, and checks that the old leader has stepped down by then. Checking much later
// would not show that the leader monitors its quorum (R18), because under load the commit watchdog also deposes it,
// after four election timeouts (R19).
func (w *World) expectSuccessor(ctx context.Context, t *trial) bool {
	start := time.Now()
	if !w.expect(ctx, func() error {
		if successor, _ := w.Watcher.LeaderAfter(t.leaderTerm); successor == nil {
			return errors.New("I14: no new leader was elected")
		}
		return nil
	}) {
		return false
	}
	t.maxTerm = w.highestTerm()
	if took := time.Since(start); took > w.resumeLimit() {
		t.suspect(fmt.Errorf("I14: electing a new leader took %v", took.Round(time.Millisecond)))
	}
	// Voters whose connections are refused wait only for the old leader's lease (R23), so they may elect a successor
	// before the old leader's own timeout has expired.
	wait(ctx, 3*w.ElectionTimeout/2-time.Since(start))
	t.suspect(w.checkSteppedDown(ctx, t.leaderTerm))
	return true
}

// checkSteppedDown returns an error if a node still claims to lead the given term or an earlier term.
func (w *World) checkSteppedDown(ctx context.Context, term uint64) error {
	statuses, err := w.currentStatuses(ctx)
	if err != nil {
		return fmt.Errorf("R18: the step-down could not be observed: %w", err)
	}
	for _, s := range statuses {
		if s.State == api.StateLeader && s.Term <= term {
			return fmt.Errorf("R18: %s, the leader of term %d, did not step down", s.ID, s.Term)
		}
	}
	return nil
}

// currentStatuses fetches the status of every running node through its admin socket, which network faults do not
// affect. Unlike the watcher's samples, these statuses cannot predate the call. It ignores nodes that are exiting, and
// also returns an error if a node times out.
func (w *World) currentStatuses(ctx context.Context) (statuses []api.Status, timeout error) {
	for i, n := range w.Cluster.Nodes {
		if !w.isAwake(i) {
			continue
		}
		request, cancel := context.WithTimeout(ctx, settleTime)
		if s, err := admin.Status(request, n.Data); err == nil {
			statuses = append(statuses, s)
		} else if request.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
			timeout = err
		}
		cancel()
	}
	return statuses, timeout
}

// currentHeight returns the highest final height among the nodes that respond.
func (w *World) currentHeight(ctx context.Context) (height client.Height) {
	statuses, _ := w.currentStatuses(ctx) // any node can show that the chain grows
	for _, s := range statuses {
		height = max(height, s.Height)
	}
	return height
}

// expectCommitsResume is called when the network has just healed. It returns how long the next block took to become
// final, which I14 limits to ten election timeouts.
func (w *World) expectCommitsResume(ctx context.Context, t *trial) (took time.Duration) {
	healedAt := time.Now()
	height := w.currentHeight(ctx)
	resumed := w.expect(ctx, func() error {
		asked := time.Since(healedAt)
		if w.currentHeight(ctx) > height {
			return nil
		}
		took = asked // only the time for which the chain certainly stood still
		return errors.New("I14: the network healed, but commits did not resume")
	})
	if limit := w.resumeLimit(); resumed && took > limit {
		err := fmt.Errorf("I14: commits resumed %v after the network healed, but the limit is %v",
			took.Round(time.Millisecond), limit)
		if w.stalls.stalledSince(healedAt.Add(-settleTime)) {
			t.suspect(err)
		} else {
			w.reportViolation("%v", err)
		}
	}
	return took
}

// resumeLimit returns I14's bound. It has a minimum, because TCP's timers do not shrink with the election timeout.
func (w *World) resumeLimit() time.Duration { return max(10*w.ElectionTimeout, 2*time.Second) }
