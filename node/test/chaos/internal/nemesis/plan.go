package nemesis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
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
	// fault.
	Majority bool `json:"majority_connected"`
	// Overlaps is set if the fault was injected while another fault was active.
	Overlaps bool `json:"beside,omitempty"`
	// LeaderBefore and LeaderAfter are the leaders before the fault and after recovery.
	LeaderBefore string `json:"leader_before"`
	LeaderAfter  string `json:"leader_after"`
	// Wait is the longest time, in seconds, that any client waited for a payment that the fault may have delayed.
	Wait float64 `json:"wait_s"`
	// Resumed is how long the chain stood still, in seconds, after a network fault had healed.
	Resumed float64 `json:"resumed_s"`
	// Expected names the [Expectation] that applied, and Result says whether the cluster met it. Findings explains any
	// result other than a pass. Two overlapping faults share these values.
	Expected string         `json:"expected"`
	Result   checker.Result `json:"result"`
	Findings []Finding      `json:"findings,omitempty"`
}

// Outcome is the result of a plan.
type Outcome struct {
	Injected []Injected
	// Never lists the kinds of the plan that were never injected.
	Never []string
	// Errors lists errors in the test harness itself.
	Errors []string
}

// Verdict reports whether the cluster met the expectation of every fault.
func (o Outcome) Verdict() *checker.Verdict {
	v := checker.NewVerdict("the cluster met each fault's expectation, and recovered in time", "I14 R4 R18 R24")
	results := map[checker.Result]int{}
	slowest := 0.0
	for _, f := range o.Injected {
		results[f.Result]++
		slowest = max(slowest, f.Resumed)
		for _, finding := range f.Findings {
			if finding.Result != Repeated && !f.Overlaps {
				v.Result = checker.Worst(v.Result, finding.Result)
				v.Violations = append(v.Violations, fmt.Sprintf("%s (%s at %.1fs)", finding.Text, f.Kind, f.Start))
			}
		}
	}
	return v.Describe("%d of %d faults passed, and %d were repeated; commits resumed within %.2f s of healing the network",
		results[checker.Pass], len(o.Injected), results[Repeated], slowest)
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
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.stalls = detectStalls(ctx, w.ElectionTimeout/2)
	begin := time.Now()
	overtime := func() bool { return time.Since(begin) > p.Duration }
	// If some kinds have not been injected yet, extend the run. The limit is checked only between rounds, so that every
	// kind gets its turn even if other faults were prolonged or repeated.
	limit := 2*p.Duration + time.Minute + time.Duration(len(p.Kinds))*10*time.Second
	done := func() bool { return ctx.Err() != nil || overtime() && len(r.injected) == len(p.Kinds) }
	for !done() && time.Since(begin) < limit {
		for _, k := range r.shuffledKinds() {
			if done() {
				break
			}
			// In overtime, skip kinds that were already injected. Keep "transfer" if there is a spared node, because
			// the remaining kinds may need leadership to move away from it.
			if overtime() && r.injected[k.Name] && (w.Spared == nil || k.Name != "transfer") {
				continue
			}
			if !r.injectAndJudge(ctx, k) {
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

// holdTime returns a random duration for a fault.
func (r *runner) holdTime() time.Duration {
	return r.p.HoldMin + time.Duration(r.rng.Int64N(int64(r.p.HoldMax-r.p.HoldMin)+1))
}

// fault is a fault that the runner has injected.
type fault struct {
	*Active
	kind   Kind
	record Injected
	healed bool
}

// injectAndJudge injects a fault and records its result. For as long as the fault raises a suspicion, it is repeated
// without a second fault. injectAndJudge returns false if the cluster does not recover.
func (r *runner) injectAndJudge(ctx context.Context, k Kind) bool {
	var suspicions streak
	var previous []Injected // the records of the latest trial, within r.out
	for overlap := r.p.Overlap; ; overlap = 0 {
		start := time.Now()
		t := &trial{}
		faults, recovered := r.runTrial(ctx, t, k, overlap)
		switch {
		case faults == nil && previous == nil:
			return true
		case faults == nil:
			r.w.report(checker.Inconclusive, "the suspicious fault could not be repeated")
			setResult(previous, r.w.takeFindings())
			return true
		case t.suspicion != nil:
			result := suspicions.add(r.w.stalls.stalledSince(start))
			r.w.report(result, "%v (%d in a row, %d without a stall of this machine)", t.suspicion, suspicions.trials,
				suspicions.calmTrials)
		case suspicions.calmTrials > minCalmTrials:
			r.w.report(checker.Inconclusive, "this repetition passed, but no stall explains %d earlier suspicions",
				suspicions.calmTrials)
		}
		for _, f := range faults {
			f.record.Expected = t.expect.String()
			r.out.Injected = append(r.out.Injected, f.record)
		}
		previous = r.out.Injected[len(r.out.Injected)-len(faults):]
		if setResult(previous, r.w.takeFindings()) != Repeated || ctx.Err() != nil {
			return recovered
		}
	}
}

// setResult adds findings to the records of a trial, and returns the trial's result.
func setResult(records []Injected, findings []Finding) checker.Result {
	result := checker.Pass
	for _, f := range findings {
		result = checker.Worst(result, f.Result)
	}
	if len(findings) == 1 && findings[0].Result == Repeated {
		result = Repeated
	}
	for i := range records {
		records[i].Result = result
		records[i].Findings = append(records[i].Findings, findings...)
	}
	return result
}

// runTrial injects a fault, and with the probability overlap a second fault. It checks what the cluster does meanwhile,
// heals the faults, and waits for the cluster to recover. It returns no faults if k is not possible now.
func (r *runner) runTrial(ctx context.Context, t *trial, k Kind, overlap float64) (faults []*fault, recovered bool) {
	_, _ = r.w.leader(ctx) // without a leader, the injection fails or the trial raises a suspicion
	_, t.leaderTerm = r.w.Watcher.LeaderAfter(0)
	t.expect, t.maxTerm = k.Expect, r.w.highestTerm()
	first := r.inject(ctx, k, false)
	if first == nil {
		return nil, true
	}
	faults = []*fault{first}
	hold := r.holdTime()
	if k.Momentary {
		hold = min(hold, time.Second)
	}
	if !k.Exclusive && r.rng.Float64() < overlap {
		alone := time.Duration(r.rng.Int64N(int64(hold)))
		if other := r.p.Kinds[r.rng.IntN(len(r.p.Kinds))]; !other.Exclusive && other.Name != k.Name {
			wait(ctx, alone)
			hold -= alone
			if second := r.inject(ctx, other, true); second != nil {
				faults = append(faults, second)
				first.record.Majority = first.record.Majority && second.record.Majority
				t.expect = Recovers
				if k.isCleanCut() && other.isCleanCut() && second.record.Majority {
					t.expect = Serves
				}
			}
		}
	}
	r.w.hold(ctx, t, hold)
	r.heal(ctx, t, faults)

	recovered = r.waitHealthy(ctx)
	for _, f := range faults {
		f.record.Recovered = r.now()
		if n := r.w.Watcher.Leader(); n != nil {
			f.record.LeaderAfter = n.ID
		}
	}
	if recovered {
		wait(ctx, time.Duration(300+r.rng.IntN(1200))*time.Millisecond)
	}
	if term := r.w.highestTerm(); t.expect.HasStableLeader() && term > t.maxTerm {
		t.suspect(fmt.Errorf("R4: a needless election raised the term from %d to %d", t.maxTerm, term))
	}
	return faults, recovered
}

// inject injects one fault. It returns nil if the fault is not possible now. overlaps is set for the second of two
// faults.
func (r *runner) inject(ctx context.Context, k Kind, overlaps bool) *fault {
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
		return nil
	}
	if !a.Rejected {
		r.injected[k.Name] = true
	}
	prefix := ""
	if overlaps {
		prefix = "and "
	}
	r.w.Log("%7.1fs  %s%s: %s", start, prefix, k.Name, a.Detail)
	return &fault{Active: a, kind: k, record: Injected{
		Kind: k.Name, Class: k.Class, Targets: a.Targets, Detail: a.Detail, Start: start, Overlaps: overlaps,
		LeaderBefore: leader, Majority: r.w.majority(),
	}}
}

// heal ends a trial's faults. After a network fault, it checks that commits resume in time, unless the other fault may
// still prevent them.
func (r *runner) heal(ctx context.Context, t *trial, faults []*fault) {
	faults = slices.Clone(faults)
	if r.rng.IntN(2) == 0 {
		slices.Reverse(faults)
	}
	slices.SortStableFunc(faults, func(a, b *fault) int { return cmp.Compare(a.order, b.order) })
	for i, f := range faults {
		if i > 0 && r.rng.IntN(2) == 0 {
			wait(ctx, time.Duration(r.rng.Int64N(int64(time.Second))))
		}
		if err := f.Heal(context.WithoutCancel(ctx)); err != nil {
			r.out.Errors = append(r.out.Errors, fmt.Sprintf("heal %s: %v", f.kind.Name, err))
		}
		f.record.End, f.healed = r.now(), true
		if f.kind.Class == Network && !slices.ContainsFunc(faults, r.mayPreventCommits) {
			f.record.Resumed = r.w.expectCommitsResume(ctx, t).Seconds()
		}
	}
}

// mayPreventCommits reports whether f may currently keep a majority from committing.
func (r *runner) mayPreventCommits(f *fault) bool {
	if f.healed {
		return f.kind.Class != Network // the victim may still be starting
	}
	return !f.kind.isCleanCut() || !r.w.majority()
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
