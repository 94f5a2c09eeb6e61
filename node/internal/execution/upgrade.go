package execution

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// upgradePollInterval is how often, during an upgrade, the leader checks whether the old version's last block is final.
const upgradePollInterval = time.Millisecond

// InitiateUpgrade asks this leader to start the upgrade to the proposed version in its next block. The caller must have
// checked that enough voters have that version (internals/execution.md U7). InitiateUpgrade has no effect if the
// proposal changes or this node loses leadership first, if the final trial fails, or during the backoff after such a
// failure (U14).
func (e *Engine) InitiateUpgrade(p *statemachine.Proposal) {
	e.initiate.Store(p)
	e.signal()
}

// ErrNoState is returned by [CheckNextVersion] while a node that cannot reproduce block 0 waits for its first state.
var ErrNoState = errors.New("this node has not fetched a state snapshot yet: if no processor has a snapshot, " +
	"run `block export --state` on a running processor")

// CheckNextVersion returns an error that explains why this node cannot execute the block that follows st, or nil if it
// can.
func CheckNextVersion(ex *statemachine.Executor, st *statemachine.State) error {
	if ex.CanExecute(st) {
		return nil
	}
	if ex.HasCode(st.ChainVersion()) {
		return ErrNoState
	}
	if ex.NeedsSnapshot(st) {
		return fmt.Errorf("this node is an observer until the upgrade: the chain runs %s, "+
			"but this binary contains only %s",
			st.ChainVersion(), strings.Join(ex.CodeVersions(), ", "))
	}
	return fmt.Errorf("the chain runs %s, but this binary contains only %s: install the newer binary",
		st.ChainVersion(), strings.Join(ex.CodeVersions(), ", "))
}

// CheckCanExecute returns a 503 API error that tells the client to use another node, if this node cannot execute the
// block that follows st. Otherwise it returns nil.
func CheckCanExecute(ex *statemachine.Executor, st *statemachine.State) error {
	reason := CheckNextVersion(ex, st)
	if reason == nil {
		return nil
	}
	other := apierror.NoLeader(0)
	if ex.NeedsSnapshot(st) {
		// Do not make clients back off: the upgrade may happen at any moment, and they will then need this node.
		other.RetryAfter = api.RetryImmediately
	}
	other.Message = "send this request to another node: " + reason.Error()
	return other
}

// AwaitExecuted is like [FinalChain.Wait], but for client requests: it fails immediately instead of waiting for blocks
// that this binary cannot execute (internals/execution.md U12). All its errors are 503 API errors.
func (f *FinalChain) AwaitExecuted(
	ctx context.Context, ex *statemachine.Executor, h block.Height,
) (*statemachine.State, error) {
	st := f.State()
	for st.Height() < h {
		err := CheckCanExecute(ex, st)
		if err != nil {
			return nil, err
		}
		if st, err = f.Wait(ctx, st.Height()+1); err != nil {
			return nil, apierror.NoLeader(0)
		}
	}
	return st, nil
}

// CodeAfter reports whether this binary has the application code for the block that follows block h. It returns the
// zero value if the state after h is not cached.
func (e *Engine) CodeAfter(h block.Hash) replication.NextCode {
	st := e.states.get(h)
	if st == nil {
		return replication.NextCode{}
	}
	return replication.NextCode{Missing: !e.cfg.Executor.CanExecute(st), Since: st.LastSwitch()}
}

// buildUpgrade builds the two blocks that perform an upgrade: the last block of the old version and the first block of
// the new version. Each contains a single transaction from the leader. It also builds key rotation blocks, except
// between those two. done means that no other block may be built now.
func (e *Engine) buildUpgrade(
	ctx context.Context, t buildTarget, nowMs int64,
) (delay time.Duration, done bool, err error) {
	parent := e.states.get(t.tip.Hash)
	if parent == nil {
		return 0, false, nil
	}
	if err := CheckNextVersion(e.cfg.Executor, parent); err != nil {
		if e.noCodeUntil != parent.Height() {
			e.noCodeUntil = parent.Height()
			e.cfg.Logger.Error().Err(err).Uint64("height", uint64(parent.Height())).
				Msg("leader cannot build the next block; another node must take over")
		}
		e.clearTarget(t)
		return 0, true, nil
	}
	key := e.cfg.Keys.Key(parent.Signers().Latest().PublicKey)
	if parent.OutgoingVersion() == "" {
		if done, err := e.buildRotation(t, parent, nowMs); done {
			return 0, true, err
		}
	} else if e.final.Height() < parent.Height() || !e.cfg.View.Load().MayActivate {
		// Do not build on the old version's last block until it is committed (internals/execution.md U5) and enough
		// voters have the new version (U9).
		return upgradePollInterval, true, nil
	}
	// Build nothing without the current processor key, because it is possible that no member has it. A committed block
	// would then stay unsigned forever, and no later block could become final, not even a rotation by the root keys
	// (internals/keys.md K4).
	if key == nil {
		return keyRetry, true, nil // membership.KeyRotation fetches the key in the background
	}
	if parent.OutgoingVersion() != "" {
		delay, err = e.buildActivation(ctx, t, parent, key)
		return delay, true, err
	}
	wanted, open := e.initiate.Load(), parent.Proposal()
	if wanted == nil || open == nil || open.Version != wanted.Version || open.Height != wanted.Height {
		return 0, false, nil
	}
	e.initiate.CompareAndSwap(wanted, nil)
	if e.migrationBackoff(parent) > 0 {
		return 0, false, nil
	}
	err = e.buildInitiation(ctx, t, parent, key, nowMs)
	e.signal() // a failed trial may have taken seconds, so start the next block with a fresh target and timestamp
	return 0, true, err
}

// keyRetry is how long the leader waits before retrying when it lacks the current processor key.
const keyRetry = 50 * time.Millisecond

// buildInitiation builds the last block of the old version. That block makes the upgrade irrevocable, so it is proposed
// only if the migration succeeds on its resulting state (internals/execution.md U14).
func (e *Engine) buildInitiation(
	ctx context.Context, t buildTarget, parent *statemachine.State, key ed25519.PrivateKey, nowMs int64,
) error {
	m := statemachine.UpgradeMessage{Type: statemachine.InitiateUpgrade, Version: parent.Proposal().Version}
	generation := e.states.currentGeneration()
	started := time.Now()
	r := e.buildUpgradeBlock(t, parent, key, m, statemachine.BuildSpec{NowMs: nowMs})
	if r.err != nil {
		return e.systemBlockError(t, parent, m.Type, r.err)
	}
	if r.block == nil {
		e.cfg.Logger.Warn().Err(r.results[0].Err).Str("version", m.Version).
			Msg("cannot upgrade to the proposed version")
		return nil
	}
	began := time.Now()
	if err := e.runFinalTrial(ctx, r.next); err != nil {
		backoff := e.recordMigrationFailure(parent, err, time.Since(began))
		e.cfg.Logger.Warn().Err(err).Str("version", m.Version).Stringer("retry_after", backoff).
			Msg("cannot upgrade to the proposed version; the current version keeps running")
	} else {
		e.proposeSystemBlock(t, m, r, generation, started)
	}
	return nil
}

// buildActivation builds and proposes the first block of the new version. If the migration fails, it returns the delay
// before the next attempt. The migration has no time limit, because the chain cannot continue without it.
func (e *Engine) buildActivation(
	ctx context.Context, t buildTarget, parent *statemachine.State, key ed25519.PrivateKey,
) (time.Duration, error) {
	if delay := e.migrationBackoff(parent); delay > 0 {
		return delay, nil // client transactions also wake the engine, so enforce the delay here
	}
	m := statemachine.UpgradeMessage{Type: statemachine.ActivateUpgrade, Version: parent.ChainVersion()}
	generation := e.states.currentGeneration()
	watch := &statemachine.BuildMonitor{Context: ctx, OnExecute: func(*statemachine.RunningTx) {}}
	done := make(chan buildResult, 1)
	started := time.Now()
	go func() {
		defer Supervise(e.cfg.Supervisor, trialHash(m.Version), "the migration to "+m.Version, rankNew)()
		// Repeat the parent's timestamp, so that every leader gets the result of the final trial
		// (internals/execution.md U14).
		done <- e.buildUpgradeBlock(t, parent, key, m, statemachine.BuildSpec{NowMs: parent.TimeMs(), Watch: watch})
	}()
	switch r, ok := e.awaitActivation(parent, watch, done); {
	case !ok:
	case r.err != nil:
		return 0, e.systemBlockError(t, parent, m.Type, r.err)
	case r.block == nil:
		fault := r.results[0].Err
		e.cfg.Logger.Error().Err(fault).Str("version", m.Version).Bytes("stack", fault.Stack).
			Msg("failed to build the first block of the new version; the chain is stalled until you install a fixed " +
				"binary with the same version")
		return e.recordMigrationFailure(parent, errors.New(fault.Message), 0), nil
	default:
		e.proposeSystemBlock(t, m, r, generation, started)
	}
	return 0, nil
}

// awaitActivation waits for the block that follows parent, and reports a migration that appears to be hung. It returns
// false if the node is stopping, which must remain possible so that the operator can install a fixed binary.
func (e *Engine) awaitActivation(
	parent *statemachine.State, watch *statemachine.BuildMonitor, done <-chan buildResult,
) (buildResult, bool) {
	const hungAfter = trialTimeout + trialStopTimeout
	hung := time.After(hungAfter)
	for {
		select {
		case r := <-done:
			return r, watch.Context.Err() == nil
		case <-hung:
			e.recordMigrationFailure(parent, fmt.Errorf("the migration has been running for over %v", hungAfter), 0)
			e.cfg.Logger.Error().Str("stack", statemachine.AppStacks()).Msg("the migration appears to be hung")
		case <-time.After(watchdogInterval):
			// Returning is safe although the store is about to close: the migration is aborted before its next read.
			if watch.Context.Err() != nil && watch.InApp.Load() {
				return buildResult{}, false
			}
		}
	}
}

// buildUpgradeBlock builds a block that contains only the upgrade message m, signed with key.
func (e *Engine) buildUpgradeBlock(
	t buildTarget, parent *statemachine.State, key ed25519.PrivateKey, m statemachine.UpgradeMessage,
	spec statemachine.BuildSpec,
) (r buildResult) {
	tx, err := e.cfg.Executor.SignUpgrade(parent, key, m)
	if err != nil {
		return buildResult{err: err}
	}
	r.block, r.next, r.results, r.err = e.buildSystemBlock(t, parent, tx, spec)
	return r
}

// buildSystemBlock builds a block that contains only tx, a transaction created by this leader.
func (e *Engine) buildSystemBlock(
	t buildTarget, parent *statemachine.State, tx *statemachine.Tx, spec statemachine.BuildSpec,
) (*block.Block, *statemachine.State, []statemachine.TxResult, error) {
	spec.Proposer, spec.Term = e.cfg.ID, uint64(t.term)
	return e.cfg.Executor.Build(parent, spec, []*statemachine.Tx{tx})
}

// systemBlockError wraps an error from building an upgrade or rotation block. It returns nil if the parent state was
// pruned because another leader has advanced the chain in the meantime.
func (e *Engine) systemBlockError(t buildTarget, parent *statemachine.State, message string, err error) error {
	if e.final.WasPruned(parent, err) {
		e.clearTarget(t)
		return nil
	}
	return fmt.Errorf("build the %s block on parent %v: %w", message, t.tip, err)
}

// proposeSystemBlock proposes an upgrade block. started is when the work on it began, including any trial migration.
func (e *Engine) proposeSystemBlock(
	t buildTarget, m statemachine.UpgradeMessage, r buildResult, generation uint64, started time.Time,
) {
	e.migrationFailure.Store(nil)
	e.cfg.Logger.Info().Str("version", m.Version).Uint64("height", uint64(t.tip.Height+1)).Str("message", m.Type).
		Msg("upgrading application version")
	e.propose(proposal{on: t, block: r.block, started: started, executing: time.Since(started)}, r.next, generation)
}
