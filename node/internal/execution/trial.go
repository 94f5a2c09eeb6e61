package execution

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

const (
	// trialTimeout is the time limit for a trial migration. After the timeout, runTrial waits up to trialStopTimeout
	// longer for the migration to notice the cancellation, which happens on its next state access.
	trialTimeout     = 2 * time.Second
	trialStopTimeout = time.Second
	// The leader's backoff after a failed migration doubles from minMigrationBackoff to maxMigrationBackoff.
	// Transactions wait during a final trial, so the backoff also lasts backoffPerPause times as long as that trial.
	minMigrationBackoff = time.Second
	maxMigrationBackoff = 30 * time.Second
	backoffPerPause     = 20
)

// TryMigrate runs a trial of the migration to version, on the state after the recent block on. It first waits until
// that block is final locally or ctx is canceled. An observing node does not have that state, and uses its latest
// state instead. An error explains why this node is not ready for the version.
func (e *Engine) TryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.TrialResult, error) {
	if !e.cfg.Executor.HasCode(version) {
		return peerapi.TrialResult{}, fmt.Errorf("the binary contains only %s",
			strings.Join(e.cfg.Executor.CodeVersions(), ", "))
	}
	return e.runTrial(ctx, e.trial, version, func(ctx context.Context) (peerapi.TrialResult, error) {
		return e.tryMigrate(ctx, on, version)
	})
}

var (
	errTrialHung    = errors.New("the trial migration timed out and appears to be hung")
	errTrialRunning = errors.New("an earlier trial migration is still running")
)

// ReserveTrial waits until no trial migration is running. Until release is called, no trial starts, and no stored state
// is pruned.
func (e *Engine) ReserveTrial(ctx context.Context) (release func(), _ error) {
	select {
	case e.trial <- struct{}{}:
	case <-ctx.Done():
		return nil, errTrialRunning
	}
	releaseStates := e.final.HoldStates()
	return func() {
		releaseStates()
		<-e.trial
	}, nil
}

// runTrial calls try with a time limit, under the supervisor, while holding semaphore.
//
// A migration that hangs blocks further trials, but not node shutdown. A migration that crashes the process, for
// example through infinite recursion, is not retried after the restart, because all nodes would otherwise end up in a
// crash loop.
func (e *Engine) runTrial(
	ctx context.Context, semaphore chan struct{}, version string,
	try func(context.Context) (peerapi.TrialResult, error),
) (peerapi.TrialResult, error) {
	id := trialHash(version)
	if e.poison.reasonFor(id) != "" {
		return peerapi.TrialResult{}, errors.New(
			"the node crashed in an earlier trial migration: restart the service with a fixed binary")
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	select {
	case semaphore <- struct{}{}:
	case <-ctx.Done():
		return peerapi.TrialResult{}, errTrialRunning
	}
	type result struct {
		trial peerapi.TrialResult
		err   error
	}
	done := make(chan result, 1)
	go func() {
		end := Supervise(e.cfg.Supervisor, id, "the trial migration to "+version, rankNew)
		trial, err := try(ctx)
		end()
		<-semaphore
		done <- result{trial, err}
	}()
	select {
	case r := <-done:
		return r.trial, r.err
	case <-ctx.Done():
	}
	select {
	case r := <-done:
		return r.trial, r.err
	case <-time.After(trialStopTimeout):
		return peerapi.TrialResult{}, errTrialHung
	}
}

// trialHash returns the id that identifies the trial migration to version in Supervisor.Poison.
func trialHash(version string) block.Hash { return sha256.Sum256([]byte("baton/trial/" + version)) }

func (e *Engine) tryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.TrialResult, error) {
	if own := e.final.State(); e.cfg.Executor.NeedsSnapshot(own) {
		if on = (replication.Ref{Height: own.Height(), Hash: own.BlockHash()}); on.Height == 0 {
			return peerapi.TrialResult{}, nil // this observing node has not fetched a state yet
		}
	}
	if _, err := e.final.Wait(ctx, on.Height); err != nil {
		return peerapi.TrialResult{}, fmt.Errorf("the node is at block %d and has not reached block %d yet",
			e.final.Height(), on.Height)
	}
	st := e.states.get(on.Hash)
	if st == nil {
		return peerapi.TrialResult{}, fmt.Errorf("the state after block %v is no longer in memory", on)
	}
	root, err := e.cfg.Executor.TryMigrate(ctx, st, version)
	if err != nil {
		return peerapi.TrialResult{}, fmt.Errorf("trial migration: %w", err)
	}
	again, err := e.cfg.Executor.TryMigrate(ctx, st, version)
	if err != nil {
		return peerapi.TrialResult{}, fmt.Errorf("second trial migration: %w", err)
	}
	if again != root {
		// Remember the failure. Otherwise, repeated trials would eventually agree on all nodes by chance.
		e.unstable = version
	}
	if e.unstable == version {
		return peerapi.TrialResult{}, errors.New(
			"the migration is not deterministic (two runs on the same state gave different results): install a " +
				"fixed binary")
	}
	return peerapi.TrialResult{On: on, Root: root}, nil
}

// runFinalTrial runs the migration on st, the state after the old version's last block. It returns nil if this binary
// lacks the new version, because the cluster could otherwise not be upgraded onto new machines (internals/execution.md
// U4).
//
// It has its own semaphore, so that transactions never wait for a readiness check or a rehearsal.
func (e *Engine) runFinalTrial(ctx context.Context, st *statemachine.State) error {
	version := st.ChainVersion()
	if !e.cfg.Executor.HasCode(version) {
		e.cfg.Logger.Warn().Str("version", version).
			Msg("upgrading without a final trial of the migration, because this leader lacks the new version")
		return nil
	}
	if len(e.finalTrial) > 0 {
		return errTrialHung
	}
	_, err := e.runTrial(ctx, e.finalTrial, version, func(ctx context.Context) (peerapi.TrialResult, error) {
		_, err := e.cfg.Executor.TryMigrate(ctx, st, version)
		return peerapi.TrialResult{}, err
	})
	return err
}

// migrationFailure records why this leader could not build one of the two blocks of an upgrade.
type migrationFailure struct {
	stage   block.Height // see upgradeStageHeight
	err     error
	backoff time.Duration
	at      time.Time
}

// upgradeStageHeight returns the height of the block that proposed or initiated the upgrade that is pending in st, or 0
// if no upgrade is pending.
func upgradeStageHeight(st *statemachine.State) block.Height {
	if p := st.Proposal(); p != nil {
		return p.Height
	}
	if st.OutgoingVersion() != "" {
		return st.Height()
	}
	return 0
}

// lastUpgradeFailure returns the latest failure of the upgrade that is pending in st, or nil if there is none.
func (e *Engine) lastUpgradeFailure(st *statemachine.State) *migrationFailure {
	if f := e.migrationFailure.Load(); f != nil && f.stage == upgradeStageHeight(st) {
		return f
	}
	return nil
}

// recordMigrationFailure records that the upgrade that is pending in st failed after it had delayed transactions by
// pause. It returns the backoff.
func (e *Engine) recordMigrationFailure(st *statemachine.State, err error, pause time.Duration) time.Duration {
	backoff := minMigrationBackoff
	if last := e.lastUpgradeFailure(st); last != nil {
		backoff = min(2*last.backoff, maxMigrationBackoff)
	}
	// The pause exceeds the trial's time limit only if the whole process was suspended.
	backoff = max(backoff, backoffPerPause*min(pause, trialTimeout+trialStopTimeout))
	e.migrationFailure.Store(&migrationFailure{
		stage: upgradeStageHeight(st), err: err, backoff: backoff, at: time.Now(),
	})
	return backoff
}

// migrationBackoff returns how long the leader must still wait before it retries the upgrade that is pending in st.
func (e *Engine) migrationBackoff(st *statemachine.State) time.Duration {
	if f := e.lastUpgradeFailure(st); f != nil {
		return max(0, f.backoff-time.Since(f.at))
	}
	return 0
}

// UpgradeProblems reports the migration failure, if any, that prevents this leader from completing the pending upgrade.
func (e *Engine) UpgradeProblems() []api.Problem {
	st := e.final.State()
	f := e.lastUpgradeFailure(st)
	if f == nil || !e.cfg.View.Load().Leading {
		return nil
	}
	if p := st.Proposal(); p != nil {
		return []api.Problem{health.NewProblem(api.ReasonUpgrade,
			"version %s failed its final trial, so %s keeps running: %.512v", p.Version, st.ChainVersion(), f.err)}
	}
	return []api.Problem{
		health.NewProblem(api.ReasonMigration, "version %s cannot start: %.512v", st.ChainVersion(), f.err),
		// report the stall even if no client is waiting
		health.NewProblem(api.ReasonCommitStalled, "the leader cannot complete the upgrade"),
	}
}
