package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// Plan describes which faults are injected and for how long.
type Plan struct {
	Seed     uint64
	Kinds    []Kind
	Duration time.Duration
	// HoldMin and HoldMax are the shortest and the longest duration of a fault.
	HoldMin, HoldMax time.Duration
	// Overlap is the probability of a second fault during a fault.
	Overlap float64
	// RecoveryLimit is how long the cluster may take to recover after all faults are healed. It should be long, because
	// the recovery also depends on the load of the machine.
	RecoveryLimit time.Duration
}

// Injected describes one fault of a run. Times are in seconds since the start of the load.
type Injected struct {
	Kind    string   `json:"kind"`
	Class   Class    `json:"class"`
	Targets []string `json:"targets"`
	Detail  string   `json:"detail"`
	// Start and End are the times at which the fault was injected and healed. Recovered is when the cluster had
	// recovered.
	Start     float64 `json:"start_s"`
	End       float64 `json:"end_s"`
	Recovered float64 `json:"whole_s"`
	// Majority is set if some node remained connected to a majority in both directions, even during an overlapping
	// fault. In that case the cluster was required to make progress.
	Majority bool `json:"majority_connected"`
	// Overlaps is set if the fault was injected while another fault was active.
	Overlaps bool `json:"beside,omitempty"`
	// LeaderBefore and LeaderAfter are the leaders before the fault and after recovery.
	LeaderBefore string `json:"leader_before"`
	LeaderAfter  string `json:"leader_after"`
	// Wait is the longest time, in seconds, that any client waited for a payment that the fault may have delayed.
	Wait float64 `json:"wait_s"`
}

// Outcome is the result of a plan.
type Outcome struct {
	Injected []Injected
	// Never lists the kinds of the plan that were never injected.
	Never []string
	// Errors lists errors in the test harness itself.
	Errors []string
}

// runner executes one plan.
type runner struct {
	w   *World
	p   Plan
	rng *rand.Rand

	out      Outcome
	injected map[string]bool
}

// Run executes the plan. It returns once all faults are healed and the cluster has recovered, or once a recovery times
// out. It stops early if ctx is done.
func Run(ctx context.Context, w *World, p Plan) Outcome {
	r := &runner{w: w, p: p, rng: rand.New(rand.NewPCG(p.Seed, 7)), injected: map[string]bool{}}
	begin := time.Now()
	overtime := func() bool { return time.Since(begin) > p.Duration }
	// If some kinds have not been injected yet, extend the run, up to a limit.
	done := func() bool {
		return ctx.Err() != nil ||
			overtime() && (len(r.injected) == len(p.Kinds) || time.Since(begin) > 2*p.Duration+time.Minute)
	}
	for !done() {
		for _, k := range r.shuffledKinds() {
			if done() {
				break
			}
			// In overtime, skip kinds that were already injected. Keep "transfer" if there is a spared node, because
			// the remaining kinds may need leadership to move away from it.
			if overtime() && r.injected[k.Name] && (w.Spared == nil || k.Name != "transfer") {
				continue
			}
			if !r.injectNext(ctx, k) {
				return r.end(false)
			}
		}
	}
	return r.end(ctx.Err() != nil)
}

// end returns the outcome. An interrupted run does not list the kinds that were never injected.
func (r *runner) end(interrupted bool) Outcome {
	for _, k := range r.p.Kinds {
		if !r.injected[k.Name] && !interrupted {
			r.out.Never = append(r.out.Never, k.Name)
		}
	}
	return r.out
}

func (r *runner) shuffledKinds() []Kind {
	kinds := append([]Kind(nil), r.p.Kinds...)
	r.rng.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	return kinds
}

// now returns the seconds since the start of the load.
func (r *runner) now() float64 { return time.Since(r.w.Load.StartedAt).Seconds() }

// hold returns a random duration for a fault.
func (r *runner) hold() time.Duration {
	return r.p.HoldMin + time.Duration(r.rng.Int64N(int64(r.p.HoldMax-r.p.HoldMin)+1))
}

// injectNext injects a fault, and sometimes a second, overlapping fault. It then heals them and waits for the cluster
// to recover. It returns false if the cluster does not recover.
func (r *runner) injectNext(ctx context.Context, k Kind) bool {
	first, firstRecord := r.inject(ctx, k, false)
	if first == nil {
		return true
	}
	hold := r.hold()
	if k.Momentary {
		hold = min(hold, time.Second)
	}
	var second *Active
	var secondRecord *Injected
	if !k.Exclusive && r.rng.Float64() < r.p.Overlap {
		alone := time.Duration(r.rng.Int64N(int64(hold)))
		wait(ctx, alone)
		if other := r.p.Kinds[r.rng.IntN(len(r.p.Kinds))]; !other.Exclusive && other.Name != k.Name {
			second, secondRecord = r.inject(ctx, other, true)
		}
		if second != nil && !secondRecord.Majority {
			firstRecord.Majority = false
		}
		hold -= alone
	}
	wait(ctx, hold)
	firstEndsFirst := r.rng.IntN(2) == 0
	if second != nil && first.order != second.order {
		firstEndsFirst = first.order < second.order
	}
	if !firstEndsFirst {
		r.heal(ctx, second, secondRecord)
	}
	r.heal(ctx, first, firstRecord)
	if firstEndsFirst && second != nil {
		wait(ctx, time.Duration(r.rng.Int64N(int64(time.Second))))
		r.heal(ctx, second, secondRecord)
	}
	recovered := r.waitHealthy(ctx)
	for _, record := range []*Injected{firstRecord, secondRecord} {
		if record != nil {
			record.Recovered = r.now()
			if n := r.w.Watcher.Leader(); n != nil {
				record.LeaderAfter = n.ID
			}
			r.out.Injected = append(r.out.Injected, *record)
		}
	}
	if recovered {
		wait(ctx, time.Duration(300+r.rng.IntN(1200))*time.Millisecond)
	}
	return recovered
}

// inject injects one fault. It returns nil if the fault is not possible now. overlaps is set for the second of two
// faults.
func (r *runner) inject(ctx context.Context, k Kind, overlaps bool) (*Active, *Injected) {
	leader := ""
	if n := r.w.Watcher.Leader(); n != nil {
		leader = n.ID
	}
	start := r.now()
	a, err := k.inject(ctx, r.w, r.rng)
	if err != nil {
		if !errors.Is(err, ErrNoVictim) && ctx.Err() == nil {
			r.out.Errors = append(r.out.Errors, fmt.Sprintf("inject %s: %v", k.Name, err))
		}
		return nil, nil
	}
	if !a.Rejected {
		r.injected[k.Name] = true
	}
	record := &Injected{
		Kind: k.Name, Class: k.Class, Targets: a.Targets, Detail: a.Detail, Start: start, Overlaps: overlaps,
		LeaderBefore: leader, Majority: r.w.majority(),
	}
	prefix := ""
	if overlaps {
		prefix = "and "
	}
	r.w.Log("%7.1fs  %s%s: %s", start, prefix, k.Name, a.Detail)
	return a, record
}

// heal ends a fault, unless a is nil.
func (r *runner) heal(ctx context.Context, a *Active, record *Injected) {
	if a == nil {
		return
	}
	if err := a.Heal(context.WithoutCancel(ctx)); err != nil {
		r.out.Errors = append(r.out.Errors, fmt.Sprintf("heal %s: %v", record.Kind, err))
	}
	record.End = r.now()
}

// waitHealthy waits until the cluster has recovered. A recovery that takes too long is a liveness violation (I14).
func (r *runner) waitHealthy(ctx context.Context) bool {
	if err := r.w.WaitHealthy(ctx, r.p.RecoveryLimit); err != nil && ctx.Err() == nil {
		r.w.reportViolation("I14: %v", err)
		return false
	}
	return true
}

// voters returns the number of voters in the leader's configuration.
func (w *World) voters() int {
	n := w.Watcher.Leader()
	if n == nil {
		return 0
	}
	count := 0
	for _, m := range w.Watcher.Status(n.Index).Members {
		if m.Voter {
			count++
		}
	}
	return count
}

// WaitHealthy waits until the cluster has recovered: all nodes are voters, respond and are at nearly the same height,
// payments are being acknowledged, and the chain runs the last proposed application version. It starts any nodes that
// are not running.
func (w *World) WaitHealthy(ctx context.Context, limit time.Duration) error {
	// Ignore statuses from before this call. They may come from a process that has since been killed and restarted with
	// an empty disk.
	startedAt := time.Now()
	acks := w.Load.Acks()
	w.mu.Lock()
	wanted := w.version
	w.mu.Unlock()
	reason := ""
	err := w.waitUntil(ctx, limit, func() bool {
		if err := w.start(w.nodes()...); err != nil {
			reason = err.Error()
			return false
		}
		if w.Load.Acks() < acks+3 {
			reason = "no payment is acknowledged"
			return false
		}
		top := w.Watcher.Height()
		last := w.Watcher.Last()
		for i, s := range last {
			if voters := w.voters(); voters != len(last) {
				reason = fmt.Sprintf("%d of %d nodes are voters", voters, len(last))
				return false
			}
			if v := w.Watcher.Status(i).ChainVersion; wanted != "" && v != wanted {
				reason = fmt.Sprintf("%s: the chain runs version %s, and %s is proposed", w.name(i), v, wanted)
				return false
			}
			fresh := s.At.After(startedAt) && time.Since(s.At) <= time.Second
			if !s.Up || !fresh || s.Leader == "" || s.Height+100 < top {
				reason = fmt.Sprintf("%s: up: %v, leader: %q, height: %d of %d", w.name(i), s.Up, s.Leader, s.Height,
					top)
				return false
			}
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("the cluster did not recover within %v after all faults were healed: %s", limit, reason)
	}
	return nil
}
