package upgrade

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

const (
	// maxListed is the maximum number of rejected transactions that a rehearsal reports individually.
	maxListed = 20
	// rehearsedSteps limits how many migration steps a rehearsal executes and times, because their changes stay in
	// memory. CheckState separately converts all entries, without keeping the results.
	rehearsedSteps = 200
	// switchRuns is how often the migration runs while transactions wait: in the final trial, on the leader, and on the
	// followers.
	switchRuns = 3
)

// rehearse performs a dry run of an upgrade: it re-executes recent final blocks with the given application version,
// and compares the result with the actual chain. It starts at most blocks behind the tip (see
// execution.Engine.StateBefore), or from a later state if that one cannot be upgraded. It discards all changes.
//
// The node keeps working normally in the meantime. Only one rehearsal or trial migration runs at a time.
func (u *Coordinator) rehearse(ctx context.Context, version string, blocks block.Height) (adminapi.Rehearsal, error) {
	if !u.cfg.Executor.HasCode(version) {
		return adminapi.Rehearsal{}, fmt.Errorf(
			"this node's binary contains version %s, but not %s: restart the node with the new binary",
			strings.Join(u.cfg.Executor.CodeVersions(), ", "), version)
	}
	release, err := u.cfg.Engine.ReserveTrial(ctx)
	if err != nil {
		return adminapi.Rehearsal{}, err
	}
	defer release()
	end := u.cfg.Chain.State()
	if problem := end.VersionProblem(version); problem != "" {
		return adminapi.Rehearsal{}, errors.New(problem)
	}
	if err := u.cfg.Executor.CheckState(ctx, end, version); err != nil {
		return adminapi.Rehearsal{}, err
	}
	out := adminapi.Rehearsal{
		ChainVersion: end.ChainVersion(), Version: version, To: end.Height(),
		Rejected: []adminapi.RehearsalRejection{}, Differences: []adminapi.RehearsalDifference{},
		Prefixes: map[string]int{}, Warnings: u.cfg.Executor.UpgradeWarnings(end, version),
	}
	began := time.Now()
	trial, err := u.cfg.Executor.TryMigrations(ctx, end, version)
	if err != nil {
		return out, err
	}
	out.SwitchMicros = switchRuns * time.Since(began).Microseconds()
	start, err := u.cfg.Engine.StateBefore(ctx, end, blocks)
	if err != nil {
		return out, err
	}
	if start, err = u.skipToUpgradable(ctx, &out, start, end); err != nil {
		return out, err
	}
	out.From = start.Height() + 1
	began = time.Now()
	if _, err := u.cfg.Engine.Replay(ctx, start, end.Height()); err != nil {
		return out, err
	}
	out.CurrentMicros = time.Since(began).Microseconds()
	began = time.Now()
	first, err := u.cfg.Executor.Rehearse(ctx, start, version, end.Height(), u.cfg.Store.Block)
	if err != nil {
		return out, err
	}
	out.NewMicros = time.Since(began).Microseconds()
	second, err := u.cfg.Executor.Rehearse(ctx, start, version, end.Height(), u.cfg.Store.Block)
	if err != nil {
		return out, fmt.Errorf("second run: %w", err)
	}
	out.Deterministic = first.State.Root() == second.State.Root()
	out.Transactions, out.RejectedCount = first.Transactions, len(first.Rejected)
	for _, r := range first.Rejected[:min(len(first.Rejected), maxListed)] {
		out.Rejected = append(out.Rejected,
			adminapi.RehearsalRejection{Height: r.Height, Index: r.Index, Hash: r.Hash, Reason: r.Err.Error()})
	}
	if err := compareStates(ctx, &out, end, first, trial); err != nil || trial.State.Migration() == nil {
		return out, err
	}
	if err := rehearseMigrations(ctx, &out, *trial); err != nil {
		return out, err
	}
	err = u.warnOfRejections(ctx, &out, start, trial)
	return out, err
}

// skipToUpgradable returns a state between st and end on which the upgrade can be rehearsed. The upgrade has to succeed
// only on the latest state: a repair may well fail on a state from before the damage. Each failure skips half of the
// remaining blocks, and is noted in out.
func (u *Coordinator) skipToUpgradable(
	ctx context.Context, out *adminapi.Rehearsal, st, end *statemachine.State,
) (*statemachine.State, error) {
	for st.Height() < end.Height() {
		var err error
		if st.Migration() != nil && end.Migration() == nil {
			err = errors.New("the previous migration was still running")
		} else if _, err = u.cfg.Executor.TryMigrations(ctx, st, out.Version); err == nil {
			break
		}
		out.Skipped = fmt.Sprintf("the upgrade cannot be applied at block %d: %v", st.Height(), err)
		if st, err = u.cfg.Engine.Replay(ctx, st, end.Height()-(end.Height()-st.Height())/2); err != nil {
			return nil, err
		}
	}
	return st, nil
}

// warnOfRejections adds a warning for each order that the new version iterates, but that is unavailable during the
// migration of the latest state.
func (u *Coordinator) warnOfRejections(
	ctx context.Context, out *adminapi.Rehearsal, start *statemachine.State, trial *statemachine.MigrationTrial,
) error {
	orders, err := trial.UnavailableOrders(ctx)
	if err != nil || len(orders) == 0 {
		return err
	}
	rejected, err := u.cfg.Executor.MigrationRejections(ctx, start, out.Version, out.To, u.cfg.Store.Block, orders)
	if err != nil {
		return err
	}
	m := out.Migration
	for _, o := range orders {
		m.Unavailable = append(m.Unavailable, o.String())
		var affected string
		switch types := rejected[o]; {
		case len(types) > 0:
			affected = fmt.Sprintf("messages of type %s, which iterate over %s,",
				strings.Join(types[:min(len(types), maxListed)], ", "), o)
		case out.Transactions == 0:
			affected = fmt.Sprintf("any message that iterates over %s (no transactions were replayed to check)", o)
		default:
			continue
		}
		out.Warnings = append(out.Warnings, fmt.Sprintf("during its migration, version %s would reject %s for about "+
			"%v (%d blocks), and longer under load: postpone iterating over the map until the next version",
			out.Version, affected, time.Duration(m.Millis)*time.Millisecond, m.Blocks))
	}
	return nil
}

// rehearseMigrations runs the first steps of the new version's migrations on the latest state, and extrapolates the
// duration of the full migration. It runs the steps twice to check that they are deterministic.
func rehearseMigrations(ctx context.Context, out *adminapi.Rehearsal, trial statemachine.MigrationTrial) error {
	second := trial
	estimate := adminapi.MigrationEstimate{Names: trial.State.Migration().Names}
	began := time.Now()
	if err := trial.Run(ctx, rehearsedSteps); err != nil {
		return err
	}
	step := time.Since(began) / time.Duration(trial.Steps)
	if err := second.Run(ctx, rehearsedSteps); err != nil {
		return fmt.Errorf("second run: %w", err)
	}
	out.Deterministic = out.Deterministic && second.State.Root() == trial.State.Root()
	left, err := trial.Remaining(ctx)
	if err != nil {
		return err
	}
	estimate.Tried = trial.Entries
	estimate.Entries = trial.Entries + left
	estimate.Blocks = trial.Steps + int(math.Ceil(float64(left*trial.Steps)/float64(max(trial.Entries, 1))))
	estimate.StepMicros = step.Microseconds()
	// Each step runs first on the leader and then on the followers before the next step starts, so it counts twice.
	estimate.Millis = (time.Duration(estimate.Blocks) * max(chain.StepPause, 2*step)).Milliseconds()
	out.Migration = &estimate
	return nil
}
