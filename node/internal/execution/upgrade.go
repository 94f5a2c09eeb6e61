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
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

const (
	// switchPoll is how often the leader checks whether the last block of a version is final.
	switchPoll = time.Millisecond
	// migrateRetry is the time between two attempts at a migration that fails.
	migrateRetry = 5 * time.Second
	// trialTimeout is how long the trial of a migration may take, and trialEnd how long TryMigrate waits then for the
	// next access to the state.
	trialTimeout = 2 * time.Second
	trialEnd     = time.Second
)

// Initiate switches the chain to a proposed version with this leader's next block. The caller has checked that
// enough voters have the code (PROTOCOL U7). It has no effect if the proposal has changed, or when this leadership has
// ended.
func (e *Engine) Initiate(p *chain.Proposal) {
	e.initiate.Store(p)
	e.signal()
}

// ErrNoState is returned by [MissingCode] while a node that cannot reproduce block 0 waits for its first state.
var ErrNoState = errors.New("this node has not fetched a state yet: " +
	"if no processor has stored one, `block export --state` on a running processor does")

// MissingCode returns why this node cannot execute the block after a state, nil if it can.
func MissingCode(ex *chain.Executor, st *chain.State) error {
	if ex.CanExecute(st) {
		return nil
	}
	if ex.HasCode(st.ChainVersion()) {
		return ErrNoState
	}
	if ex.Observes(st) {
		return fmt.Errorf("this node observes: the chain runs %s, this program has only %s", st.ChainVersion(),
			strings.Join(ex.CodeVersions(), ", "))
	}
	return fmt.Errorf("the chain runs %s, this program has %s: install the new one", st.ChainVersion(),
		strings.Join(ex.CodeVersions(), ", "))
}

// AskOtherNode returns the API's 503 if this node cannot execute the block after a state, otherwise nil.
func AskOtherNode(ex *chain.Executor, st *chain.State) error {
	why := MissingCode(ex, st)
	if why == nil {
		return nil
	}
	other := api.NoLeader(0)
	if ex.Observes(st) {
		other.RetryAfter = api.AtOnce // after the switch, which may come at any moment, clients need this node
	}
	other.Message = "send this to another node: " + why.Error()
	return other
}

// AwaitExecuted is [FinalChain.Wait] for a client. It does not wait for blocks that this program cannot execute
// (PROTOCOL U12). The error is the API's 503.
func (f *FinalChain) AwaitExecuted(ctx context.Context, ex *chain.Executor, h block.Height) (*chain.State, error) {
	st := f.State()
	for st.Height() < h {
		err := AskOtherNode(ex, st)
		if err != nil {
			return nil, err
		}
		if st, err = f.Wait(ctx, st.Height()+1); err != nil {
			return nil, api.NoLeader(0)
		}
	}
	return st, nil
}

// CodeAfter returns which code the block after a recent block needs, and the zero value if that is not known.
func (e *Engine) CodeAfter(h block.Hash) replication.NextCode {
	st := e.states.get(h)
	if st == nil {
		return replication.NextCode{}
	}
	return replication.NextCode{Missing: !e.cfg.Executor.CanExecute(st), Since: st.LastSwitch()}
}

// buildUpgrade builds the two blocks of a switch, which have one transaction of this leader each: the last one of the
// old version and the first one of the new version. It also builds rotations, except between these two. done means that
// no other block may be built now.
func (e *Engine) buildUpgrade(t target, nowMs int64) (delay time.Duration, done bool, err error) {
	parent := e.states.get(t.tip.Hash)
	if parent == nil {
		return 0, false, nil
	}
	if err := MissingCode(e.cfg.Executor, parent); err != nil {
		if e.noCodeUntil != parent.Height() {
			e.noCodeUntil = parent.Height()
			e.cfg.Logger.Error().Err(err).Uint64("height", uint64(parent.Height())).
				Msg("this node leads, but cannot build the next block: another node has to lead")
		}
		e.clearTarget(t)
		return 0, true, nil
	}
	m := chain.UpgradeMessage{Type: chain.ActivateUpgrade, Version: parent.ChainVersion()}
	if parent.SwitchFrom() == "" {
		if done, err := e.buildRotation(t, parent, nowMs); done {
			return 0, true, err
		}
		// Perhaps no member has the key. A committed block would then stay unsigned for ever, and no later block could
		// become final, not even that of a rotation by the root key (PROTOCOL K4).
		if e.cfg.Keys.Key(parent.Signers().Newest().PublicKey) == nil {
			return keyRetry, true, nil
		}
		wanted, open := e.initiate.Load(), parent.Proposal()
		if wanted == nil || open == nil || open.Version != wanted.Version || open.Height != wanted.Height {
			return 0, false, nil
		}
		e.initiate.CompareAndSwap(wanted, nil)
		if err := e.cfg.Executor.CheckListed(parent, open.Version); err != nil {
			e.cfg.Logger.Warn().Err(err).Msg("the chain cannot switch to the proposed version")
			return 0, false, nil // the next trial reports it
		}
		m = chain.UpgradeMessage{Type: chain.InitiateUpgrade, Version: open.Version}
	} else if e.final.Height() < parent.Height() || !e.cfg.View.Load().MayActivate {
		// nobody builds on the last old block before it is committed (PROTOCOL U5), and before enough voters have the
		// code (U9)
		return switchPoll, true, nil
	} else if wait := time.Until(e.migrateAt); wait > 0 {
		return wait, true, nil // transactions of clients wake the engine, too
	}
	return e.buildOwn(t, parent, m, nowMs)
}

// keyRetry is the pause of a leader that lacks the present key.
const keyRetry = 50 * time.Millisecond

// buildOwn builds a block with one upgrade message of this leader, and proposes it.
func (e *Engine) buildOwn(
	t target, parent *chain.State, m chain.UpgradeMessage, nowMs int64,
) (delay time.Duration, done bool, err error) {
	key := e.cfg.Keys.Key(parent.Signers().Newest().PublicKey)
	if key == nil {
		return keyRetry, true, nil // cluster.KeyRotation fetches it
	}
	generation := e.states.currentGeneration()
	tx, err := e.cfg.Executor.SignUpgrade(parent, key, m)
	if err != nil {
		return 0, true, e.ownBlockError(t, parent, m.Type, err)
	}
	b, next, results, err := e.buildAlone(t, parent, tx, nowMs)
	if err != nil {
		return 0, true, e.ownBlockError(t, parent, m.Type, err)
	}
	return e.proposeOwn(t, m, b, next, results[0], generation)
}

// buildAlone builds a block with one transaction of this leader.
func (e *Engine) buildAlone(
	t target, parent *chain.State, tx *chain.Tx, nowMs int64,
) (*block.Block, *chain.State, []chain.TxResult, error) {
	spec := chain.BuildSpec{Proposer: e.cfg.ID, Term: uint64(t.term), NowMs: nowMs}
	return e.cfg.Executor.Build(parent, spec, []*chain.Tx{tx})
}

// ownBlockError returns the error of building a block with a message of this leader, nil if other nodes have led since.
func (e *Engine) ownBlockError(t target, parent *chain.State, message string, err error) error {
	if e.final.Outdated(parent, err) {
		e.clearTarget(t)
		return nil
	}
	return fmt.Errorf("build %s on %v: %w", message, t.tip, err)
}

func (e *Engine) proposeOwn(
	t target, m chain.UpgradeMessage, b *block.Block, next *chain.State, result chain.TxResult, generation uint64,
) (delay time.Duration, done bool, err error) {
	log := e.cfg.Logger.With().Str("version", m.Version).Uint64("height", uint64(t.tip.Height+1)).Logger()
	switch {
	case b == nil && m.Type == chain.ActivateUpgrade:
		log.Error().Err(result.Err).Bytes("stack", result.Err.Stack).
			Msg(
				"the first block of a new version fails, and the chain is stalled: install a corrected program " +
					"with this version")
		e.migrateAt = time.Now().Add(migrateRetry)
		return migrateRetry, true, nil
	case b == nil:
		log.Warn().Err(result.Err).Msg("the chain cannot switch to the proposed version")
		return 0, false, nil
	}
	log.Info().Str("message", m.Type).Msg("the chain switches to another version of the application")
	e.propose(proposal{on: t, block: b}, next, generation)
	return 0, true, nil
}

// TryMigrate runs the migration to a code version on the state after a recent block, as a trial. A node that observes
// has no such state, and takes its newest one. It waits until the block is final here, or ctx ends. An error explains
// why this node is not ready for that version. A migration that does not end cannot keep the node from stopping, and
// there is no other trial beside it. A migration that ends the process, such as an endless recursion, is not tried
// again by the next process: otherwise all nodes would die again and again.
func (e *Engine) TryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.Trial, error) {
	if !e.cfg.Executor.HasCode(version) {
		return peerapi.Trial{}, fmt.Errorf("the program has %s", strings.Join(e.cfg.Executor.CodeVersions(), ", "))
	}
	id := trialHash(version)
	if e.poison.find(id) != "" {
		return peerapi.Trial{}, errors.New(
			"the program ended in an earlier trial of the migration: install a corrected one, or restart the " +
				"service to try again")
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	select {
	case e.trial <- struct{}{}:
	case <-ctx.Done():
		return peerapi.Trial{}, errors.New("an earlier trial of a migration has not ended")
	}
	type result struct {
		trial peerapi.Trial
		err   error
	}
	done := make(chan result, 1)
	go func() {
		defer func() { <-e.trial }()
		defer Supervise(e.cfg.Supervisor, id, "the trial of the migration to "+version, rankNew)()
		trial, err := e.tryMigrate(ctx, on, version)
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
	case <-time.After(trialEnd):
		return peerapi.Trial{}, errors.New("the migration does not end")
	}
}

// trialHash stands for the migration to a version in Supervisor.Poison.
func trialHash(version string) block.Hash { return sha256.Sum256([]byte("baton/trial/" + version)) }

func (e *Engine) tryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.Trial, error) {
	if own := e.final.State(); e.cfg.Executor.Observes(own) {
		if on = (replication.Ref{Height: own.Height(), Hash: own.BlockHash()}); on.Height == 0 {
			return peerapi.Trial{}, nil // it has no state yet
		}
	}
	if _, err := e.final.Wait(ctx, on.Height); err != nil {
		return peerapi.Trial{}, fmt.Errorf("the node is at block %d, behind block %d", e.final.Height(), on.Height)
	}
	st := e.states.get(on.Hash)
	if st == nil {
		return peerapi.Trial{}, fmt.Errorf("the state after block %v is not in memory any more", on)
	}
	root, err := e.cfg.Executor.TryMigrate(ctx, st, version)
	if err != nil {
		return peerapi.Trial{}, fmt.Errorf("trial of the migration: %w", err)
	}
	again, err := e.cfg.Executor.TryMigrate(ctx, st, version)
	if err != nil {
		return peerapi.Trial{}, fmt.Errorf("second trial of the migration: %w", err)
	}
	if again != root {
		e.unstable = version // sooner or later all nodes would get the same result by chance
	}
	if e.unstable == version {
		return peerapi.Trial{}, errors.New(
			"the migration is not deterministic, its results differ on one state: install a corrected program")
	}
	return peerapi.Trial{On: on, Root: root}, nil
}
