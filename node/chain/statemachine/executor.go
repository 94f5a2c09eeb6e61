package statemachine

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// sigCacheSize is the capacity of the cache of verified signatures. Each entry takes about 110 bytes.
const sigCacheSize = 1 << 15

// senderCacheSize is the number of public keys that the verifier caches to speed up signature verification.
const senderCacheSize = 4096

// Executor executes transactions and blocks on behalf of a node. It holds no chain state, and is safe for concurrent
// use. A typical sequence of calls is:
//
//	e, err := New(genesis, chain.Ledger())                   // one App for each code version
//	block0, state, err := e.Genesis(store)                   // or LoadState, after a restart
//	tx, err := e.Parse(raw)                                  // stateless checks: format, chain ID, signature
//	b, next, results, err := e.Build(state, spec, []*Tx{tx}) // on the leader
//	next, err := e.Apply(state, b)                           // on all other nodes
type Executor struct {
	genesis     *chain.Genesis
	modules     []Rules // of genesis.Modules
	apps        []*appCode
	verified    *sigCache
	signatures  *block.Verifier
	workers     parallel.Workers
	timekeeper  ed25519.PrivateKey          // signs RunTimer transactions, see Timekeeper
	source      func() [32]byte             // computes GenesisSource once
	blockZero   atomic.Pointer[block.Block] // cached result of BlockZero, initially nil
	blockZeroMu sync.Mutex                  // serializes the first calls of BlockZero
}

// New returns an executor for the chain defined by g, with one App for each code version. It makes a copy of g. It
// returns [chain.ErrBadGenesis] or [ErrBadApp] if its arguments are invalid.
func New(g *chain.Genesis, apps ...chain.App) (*Executor, error) {
	g = g.Packed()
	if err := g.Validate(); err != nil {
		return nil, err
	}
	modules, err := rulesOf(g.Modules)
	if err != nil {
		return nil, err
	}
	e := &Executor{
		genesis: g, modules: modules, verified: newSigCache(sigCacheSize),
		signatures: block.NewVerifier(senderCacheSize), timekeeper: timekeeperKey(), workers: parallel.Default(),
	}
	e.source = sync.OnceValue(e.hashGenesisSource)
	own, ofModules := builtinTypes(), moduleTypes(modules)
	for i, app := range apps {
		c := &appCode{
			app: internals.CloneApp(app), types: internals.MessageTypes(app.Handlers), builtins: own,
			modules: ofModules, isLedger: IsLedger(app),
		}
		switch name, version := app.Name, app.Version; {
		case !codec.ValidName(name):
			return nil, fmt.Errorf("%w: Name is %q: %w", ErrBadApp, name, chain.ErrBadName)
		case !codec.ValidName(version):
			return nil, fmt.Errorf("%w: Version of %s is %q: %w", ErrBadApp, name, version, chain.ErrBadName)
		case len(c.types) == 0:
			return nil, fmt.Errorf("%w: %s %s has no message types", ErrBadApp, name, version)
		case slices.ContainsFunc(c.types, c.isReserved):
			return nil, fmt.Errorf("%w: %s %s uses the name of a built-in message type", ErrBadApp, name, version)
		case e.codeFor(version) != nil:
			return nil, fmt.Errorf("%w: code version %q is registered twice", ErrBadApp, version)
		}
		for _, other := range apps[:i] {
			if err := internals.CheckSeparate(other, app); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrBadApp, err)
			}
		}
		if err := c.readDeclarations(); err != nil {
			return nil, fmt.Errorf("%w: %s %s: %w", ErrBadApp, app.Name, app.Version, err)
		}
		e.apps = append(e.apps, c)
	}
	if len(e.apps) == 0 {
		return nil, fmt.Errorf("%w: at least one App is required", ErrBadApp)
	}
	return e, nil
}

// SetWorkers replaces [parallel.Default] as the limit on how the executor spreads its work over the cores. It must be
// called before any other method.
func (e *Executor) SetWorkers(w parallel.Workers) { e.workers = w }

// Workers returns how the executor spreads its work over the cores.
func (e *Executor) Workers() parallel.Workers { return e.workers }

// codeFor returns the App that implements a chain version, or nil if this binary does not contain it.
func (e *Executor) codeFor(version string) *appCode {
	for _, c := range e.apps {
		if c.app.Version == version {
			return c
		}
	}
	return nil
}

// HasCode reports whether this executor can execute blocks of a chain version.
func (e *Executor) HasCode(version string) bool { return e.codeFor(version) != nil }

// CodeVersions returns the chain versions that this executor can execute, in the order in which they were passed to
// [New].
func (e *Executor) CodeVersions() []string {
	versions := make([]string, len(e.apps))
	for i, c := range e.apps {
		versions[i] = c.app.Version
	}
	return versions
}

// CanExecute reports whether this executor can execute the block that follows state s.
func (e *Executor) CanExecute(s *State) bool { return e.HasCode(s.ChainVersion()) && !s.adopted }

// NeedsSnapshot reports whether this executor cannot execute blocks yet, and has to wait for a snapshot of a later
// state (internals/execution.md U4). That is the case if it contains only code versions that the chain has not reached
// as of s, or if s is a placeholder (see [State.IsPlaceholder]).
func (e *Executor) NeedsSnapshot(s *State) bool {
	if s.adopted {
		return true
	}
	return !e.HasCode(s.ChainVersion()) && !slices.ContainsFunc(s.params.pastVersions, func(v VersionRange) bool {
		return e.HasCode(v.Version)
	})
}

// execution holds the working state while one block is built or applied.
type execution struct {
	parent    *State
	genesis   block.Hash // hash of block 0; zero in a trial migration
	code      *appCode
	overlay   *overlay
	height    block.Height
	timeMs    int64
	included  uint32 // number of transactions executed so far
	appExited bool   // the App's goroutine exited through runtime.Goexit
	trial     bool   // this is a trial of an upgrade that has not been initiated; see trialTimer

	timekeeper chain.PublicKey
	due        timerProgress

	initiated bool // the block contains InitiateUpgrade
	// upgrade is set if the block contains an upgrade message or a key rotation. Its state is then checkpointed
	// promptly, because other nodes need it as a snapshot (internals/execution.md U4, internals/keys.md K3).
	// A rejected transaction leaves no trace in the block, and does not affect this flag (S1).
	upgrade       bool
	paramsChanged bool // a transaction may have changed a chain parameter

	loads oracleState  // oracle requests of the most recent transaction
	group groupTracker // used only by [Executor.Build]

	// admitted is the storage for [chain.TxInfo.Messages], which all transactions share to save an allocation.
	admitted [chain.MaxMessages]chain.Message
}

func (e *Executor) newExecution(parent *State, timeMs int64) (*execution, error) {
	c := e.codeFor(parent.params.chainVersion)
	if c == nil {
		return nil, fmt.Errorf("%w: %q", ErrNoCode, parent.params.chainVersion)
	}
	if parent.adopted {
		return nil, fmt.Errorf("%w: this binary cannot reproduce the state of block 0", ErrNoCode)
	}
	modules, err := e.activeModules(parent)
	if err != nil {
		return nil, err
	}
	o := newOverlay(parent.tree)
	o.accessLimit = parent.params.txAccesses
	o.workers = e.workers
	o.modules = modules
	o.code = c
	return &execution{
		parent: parent, code: c, overlay: o, height: parent.height + 1, timeMs: timeMs,
		timekeeper: chain.PublicKey(e.timekeeper[ed25519.SeedSize:]),
	}, nil
}

// params returns the chain parameters as the current transaction sees them.
func (ex *execution) params() (*params, error) {
	if !ex.paramsChanged {
		return ex.parent.params, nil
	}
	p, err := readParams(ex.overlay.get)
	if err != nil {
		return nil, ex.overlay.fail(err)
	}
	return p, nil
}

// checkTx validates a transaction's max_height, nonce, signers and idempotency key against the state. It returns
// OutcomeIncluded if the transaction can be executed next, and OutcomeBlockFull if it has to wait for a later block.
func (ex *execution) checkTx(tx *Tx) (TxOutcome, *TxError, error) {
	if reason := ex.upgradeBlocker(tx); reason != "" {
		return OutcomeBlockFull, txErrorf(Rejected, "%s", reason), nil
	}
	if !consumesNonce(tx.messages[0].builtin) {
		return OutcomeIncluded, nil, nil
	}
	if kind, fault, err := ex.checkTimerRules(tx); kind != OutcomeIncluded {
		return kind, fault, err
	}
	cell, err := ex.overlay.account(tx.sender)
	if err != nil {
		return 0, nil, err
	}
	kind := OutcomeIncluded
	switch next := cell.account.nonce; {
	case tx.nonce < next: // checked first: this transaction may have used the nonce before max_height passed
		kind = OutcomeNonceTooLow
	case tx.maxHeight != 0 && ex.height > tx.maxHeight:
		fault, err := ex.rejectExpired(tx)
		return OutcomeRejected, fault, err
	case tx.nonce > next:
		kind = OutcomeNonceTooHigh
	default:
		if fault := cell.account.authorize(tx); fault != nil {
			// the account's keys have changed since submission
			return OutcomeRejected, rejectf(codeKeysChanged, "%s", fault.Message), nil
		}
		// The key is checked before anything that could reject the messages, so that a retry learns the outcome of the
		// first attempt even if that attempt has spent the whole balance (internals/transactions.md T8).
		if fault, err := tx.checkKey(ex.overlay.get); fault != nil || err != nil {
			return OutcomeRejected, fault, err
		}
		return kind, nil, nil
	}
	fault := txErrorf(BadNonce, "nonce is %d, expected %d", tx.nonce, cell.account.nonce)
	fault.ExpectedNonce = cell.account.nonce
	return kind, fault, nil
}

// rejectExpired returns the rejection of a transaction whose max_height has passed. It is retryable if the client would
// otherwise cancel the unused idempotency key of an order that has already had an effect outside the chain.
func (ex *execution) rejectExpired(tx *Tx) (*TxError, error) {
	fault := rejectf(codeExpired, "the transaction has expired: max_height %d has passed", tx.maxHeight)
	if used, err := tx.checkKey(ex.overlay.get); tx.idempotencyKey == "" || used != nil || err != nil {
		return fault, err
	}
	fault.Retryable = ex.hasExternalEffect(&callContext{overlay: ex.overlay, tx: tx}, tx.messages)
	return fault, ex.overlay.err
}

// execute executes a transaction that checkTx has accepted. If it returns a fault, the transaction has had no effect.
func (ex *execution) execute(tx *Tx) (*TxError, error) {
	messages, fault := tx.messagesFor(ex.code)
	if fault != nil {
		return fault, nil
	}
	ex.overlay.begin()
	if !consumesNonce(tx.messages[0].builtin) {
		return ex.executeOracleMessage(tx)
	}
	cell, err := ex.overlay.account(tx.sender)
	if err != nil {
		return nil, err
	}
	invariant(cell.account.nonce == tx.nonce, "nonce %d executed at %d", tx.nonce, cell.account.nonce)
	ex.overlay.mutableAccount(cell).nonce++
	ctx := callContext{
		overlay: ex.overlay, app: ex.code.app.Name, tx: tx, txIndex: ex.included,
		height: ex.height, timeMs: ex.timeMs,
	}
	ctx.loads = ex.resetOracle(tx)
	retryable := ex.hasExternalEffect(&ctx, messages)
	step := func(err error) (*TxError, error) {
		fault, err := ex.finishStep(err)
		if fault != nil && retryable {
			fault.Retryable = true
		}
		return fault, err
	}
	ex.group.beginAdmission(tx)
	if fault, err := step(ex.admit(&ctx, messages)); fault != nil || err != nil {
		return fault, err
	}
	for i, m := range messages {
		ex.group.beginMessage(tx, m.Type)
		fault, err := step(ex.executeMessage(&ctx, m))
		if _, changesKeys := m.builtin.(*accountKeyMessage); fault != nil && changesKeys {
			fault.AppCode = codeBadKeyChange
		}
		if fault != nil && len(messages) > 1 {
			fault.Message = txErrorf(Rejected, "message %d: %s", i, fault.Message).Message
		}
		if fault != nil || err != nil {
			return fault, err
		}
	}
	if err := ex.recordKey(tx, messages); err != nil {
		return nil, err
	}
	ex.included++
	return nil, nil
}

// finishStep handles the result of one step of a transaction, either admission or a message. If the step failed, it
// rolls back the transaction and returns a fault. It returns an error only for a storage failure.
func (ex *execution) finishStep(err error) (*TxError, error) {
	// A failed Load fails the transaction even if the App ignored it (internals/execution.md L1).
	if ex.loads.err != nil {
		err = ex.loads.err
	}
	if err == nil {
		err = ex.overlay.checkEventsFit()
	}
	if err == nil || ex.overlay.err != nil { // a local storage failure must not reject the transaction
		return nil, ex.overlay.err
	}
	ex.overlay.rollback()
	fault := txErrorf(Rejected, "%v", err)
	fault.AppCode, fault.Retryable = RejectionOf(err)
	if p, ok := errors.AsType[*panicError](err); ok {
		fault.Stack = p.stack
	}
	return fault, nil
}

// checkAndExecute calls checkTx and then execute, and returns the first fault or error.
func (ex *execution) checkAndExecute(tx *Tx) (*TxError, error) {
	if _, fault, err := ex.checkTx(tx); fault != nil || err != nil {
		return fault, err
	}
	return ex.execute(tx)
}

// finish returns the state after the block. The caller sets its block hash.
func (ex *execution) finish() (*State, error) {
	events, err := ex.overlay.sealEvents(ex.height)
	if err != nil {
		return nil, err
	}
	tree, changes, err := ex.overlay.commit()
	if err != nil {
		return nil, err
	}
	writeSet := encodeWriteSet(changes, false)
	interval := ex.parent.intervalUpTo(ex.height, ex.timeMs, len(writeSet)+events.Size())
	if tree = tree.FreezeIfDue(interval); ex.upgrade || tree.Frozen() {
		tree = tree.Freeze()
		writeSet[freezeFlagOffset] = 1
	}
	p := ex.parent.params
	if ex.paramsChanged {
		if p, err = readTreeParams(tree); err != nil {
			return nil, err
		}
	} else if ex.overlay.queueChanged {
		p = new(*p)
		if err := p.readNextDue(tree); err != nil {
			return nil, err
		}
	}
	for _, m := range ex.overlay.modules { // never produce a state whose module parameters the next block cannot decode
		if _, err := p.module(m.Rules, tree.Get); err != nil {
			return nil, err
		}
	}
	return &State{
		height: ex.height, timeMs: ex.timeMs, tree: tree, params: p, events: events,
		writeSet: writeSet, changes: len(changes), interval: interval, scheduled: ex.due.ran,
	}, nil
}
