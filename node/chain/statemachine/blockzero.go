package statemachine

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

const sourceDomain = "baton/genesis/source/v2"

// RecordBlockZero runs the App's Genesis function and stores the result in g.BlockZero. Call it after the last change
// to g, before the chain starts. It returns the errors of [New] and [Executor.Genesis].
func RecordBlockZero(g *chain.Genesis, apps ...chain.App) error {
	e, err := New(g, apps...)
	if err != nil {
		return err
	}
	b, _, err := e.executeGenesis(nil)
	if err != nil {
		return err
	}
	g.BlockZero = chain.BlockZeroRecord{Source: e.GenesisSource(), StateRoot: b.Header.StateRoot}
	return nil
}

// GenesisStore is an open data directory: a blockstore.Store or a blockstore.Reader.
type GenesisStore interface {
	// GenesisFrom returns the stored block 0 if it was built from the given [Executor.GenesisSource], or else nil.
	GenesisFrom(source [32]byte) (*block.Block, error)
}

// BlockZero returns block 0. It is the only function that decides where that block comes from (internals/execution.md
// U4), and the executor keeps the first result. It uses the first of these sources that is available:
//
//  1. the record in the genesis file, which only a file that was written or edited by hand lacks;
//  2. the data directory dir, which may be nil, if it was created from the same genesis file;
//  3. the App's Genesis function.
//
// It returns [ErrNoCode] or an error of the App if it has to use the last source and cannot.
func (e *Executor) BlockZero(dir GenesisStore) (*block.Block, error) {
	b, _, err := e.findBlockZero(dir, nil)
	return b, err
}

// findBlockZero implements BlockZero. If it had to run the App's Genesis function, it also returns the resulting
// state.
func (e *Executor) findBlockZero(dir GenesisStore, store merkle.NodeStore, opts ...merkle.Option,
) (b *block.Block, st *State, err error) {
	if b = e.blockZero.Load(); b != nil {
		return b, nil, nil
	}
	e.blockZeroMu.Lock()
	defer e.blockZeroMu.Unlock()
	if b = e.blockZero.Load(); b != nil {
		return b, nil, nil
	}
	var errDir error // reported only if the App's Genesis function cannot rebuild block 0 either
	if record := e.genesis.BlockZero; !record.Source.IsZero() && record.Source == e.GenesisSource() {
		b = buildBlockZero(e.genesis, record.StateRoot)
	} else if dir != nil {
		b, errDir = dir.GenesisFrom(e.GenesisSource())
	}
	if b == nil {
		b, st, err = e.executeGenesis(store, opts...)
	}
	if errors.Is(err, ErrNoCode) {
		err = fmt.Errorf(`%w, and the genesis file has no valid "block0" section for application %q: `+
			"if the chain runs this application, add the section that `config check` prints on a stopped node",
			err, e.apps[0].app.Name)
	}
	if err != nil {
		return nil, nil, errors.Join(err, errDir)
	}
	e.blockZero.Store(b)
	return b, st, nil
}

func (e *Executor) genesisHash() (block.Hash, error) {
	b, err := e.BlockZero(nil)
	if err != nil {
		return block.Hash{}, err
	}
	return b.Hash(), nil
}

// Genesis returns [Executor.BlockZero] and the state after it. That state and all states derived from it read their
// tree nodes from store and use opts. If store is a [GenesisStore], it is also passed to BlockZero.
//
// If the App no longer reproduces the state of block 0, Genesis returns a placeholder state (see
// [State.IsPlaceholder]). The placeholder lacks the App's entries and no block can be executed on it, so the node has
// to fetch a later state.
func (e *Executor) Genesis(store merkle.NodeStore, opts ...merkle.Option) (*block.Block, *State, error) {
	dir, _ := store.(GenesisStore)
	zero, st, err := e.findBlockZero(dir, store, opts...)
	if err != nil || st != nil {
		return zero, st, err
	}
	if b, st, err := e.executeGenesis(store, opts...); err == nil && b.Hash() == zero.Hash() {
		return zero, st, nil
	}
	tree, err := merkle.Empty(nil).Update(genesisChanges(e.genesis))
	if err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	p, err := readTreeParams(tree)
	if err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	return zero, &State{blockHash: zero.Hash(), timeMs: zero.Header.TimeMs, tree: tree, params: p, adopted: true}, nil
}

// executeGenesis runs this binary's version of the App's Genesis function, and returns the resulting block 0 and
// state.
func (e *Executor) executeGenesis(store merkle.NodeStore, opts ...merkle.Option) (*block.Block, *State, error) {
	g := e.genesis
	if e.codeFor(g.ChainVersion) == nil {
		return nil, nil, fmt.Errorf("%w: the chain starts with version %q", ErrNoCode, g.ChainVersion)
	}
	base, err := merkle.Empty(store, opts...).Update(genesisChanges(g))
	if err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	p, err := readParams(base.Get)
	if err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	timeMs := g.Created.UnixMilli()
	o, app := newOverlay(base), e.codeFor(g.ChainVersion).app
	if o.modules, err = e.activeModules(&State{tree: base, params: p}); err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	o.code = e.codeFor(g.ChainVersion)
	if err := o.markMigrations(); err != nil {
		return nil, nil, fmt.Errorf("genesis state: %w", err)
	}
	if err := recoverPanic(o, func() error {
		own := g.Packed()
		var err error
		if app.Genesis != nil {
			own = g.Unpacked()
			ctx := callContext{overlay: o, app: app.Name, timeMs: timeMs}
			err = app.Genesis(ctx.public(), own)
		}
		if err = cmp.Or(o.fatal, err); err != nil {
			return err
		}
		if err := own.AppFields().Err(); err != nil {
			return fmt.Errorf("app section of the genesis file: %w", err)
		}
		return nil
	}); err != nil {
		return nil, nil, fmt.Errorf("genesis of app %s: %w", app.Name, err)
	}
	if o.err != nil {
		return nil, nil, fmt.Errorf("genesis of app %s: %w", app.Name, o.err)
	}
	tree, _, err := o.commit()
	if err != nil {
		return nil, nil, err
	}
	if err := p.readNextDue(tree); err != nil {
		return nil, nil, err
	}
	b := buildBlockZero(g, block.Hash(tree.Root()))
	return b, &State{blockHash: b.Hash(), timeMs: timeMs, tree: tree, params: p, genesisAccesses: o.accesses}, nil
}

// buildBlockZero builds block 0 with the given state root.
func buildBlockZero(g *chain.Genesis, root block.Hash) *block.Block {
	return block.New(block.Header{
		ChainID: g.ChainID, TimeMs: g.Created.UnixMilli(), ChainVersion: g.ChainVersion, StateRoot: root,
	}, nil)
}

// GenesisSource returns a hash of the inputs to block 0: the contents of the genesis file, excluding the
// [chain.BlockZeroRecord], and the App's name. It is much faster than [Executor.Genesis].
func (e *Executor) GenesisSource() [32]byte { return e.source() }

func (e *Executor) hashGenesisSource() [32]byte {
	h := sha256.New()
	var field []byte
	put := func(b []byte) {
		field = append(binary.BigEndian.AppendUint64(field[:0], uint64(len(b))), b...)
		_, _ = h.Write(field) // never fails
	}
	put([]byte(sourceDomain))
	put([]byte(e.apps[0].app.Name)) // all versions have this name
	put([]byte(e.genesis.ChainVersion))
	forEachParam(e.genesis, func(key, value []byte) {
		if isOptionalParam(string(key)) {
			put(key)
		}
		put(value)
	})
	for _, m := range e.genesis.Modules {
		m.Genesis(e.genesis, func(key, value []byte) {
			if bytes.HasPrefix(key, []byte(paramPrefix)) { // the module's other entries are derived from its parameters
				put(key)
				put(value)
			}
		})
	}
	forEachAccount(e.genesis, func(k *chain.PublicKey, value []byte) {
		put(k[:])
		put(value)
	})
	return [32]byte(h.Sum(nil))
}

// genesisChanges converts the contents of a genesis file into state entries.
func genesisChanges(g *chain.Genesis) []merkle.Change {
	changes := make([]merkle.Change, 0, len(internals.Accounts(g))+16)
	put := func(key, value []byte) { changes = append(changes, merkle.Change{Key: key, Value: value}) }
	forEachParam(g, put)
	supply := internals.Supply(g)
	for _, m := range g.Modules {
		for _, asset := range m.Genesis(g, put) {
			supply[asset] = chain.Amount{}
		}
	}
	for _, asset := range slices.Sorted(maps.Keys(supply)) {
		put([]byte(supplyPrefix+asset), supply[asset].AppendShort(nil))
	}
	forEachAccount(g, func(k *chain.PublicKey, value []byte) { put(AccountKey(*k), bytes.Clone(value)) })
	return changes
}

// forEachParam calls put for each chain parameter.
func forEachParam(g *chain.Genesis, put func(key, value []byte)) {
	put([]byte(keyChainID), []byte(g.ChainID))
	put([]byte(keyChainVersion), []byte(g.ChainVersion))
	put([]byte(keyCreated), []byte(g.Created.UTC().Format(time.RFC3339Nano)))
	put([]byte(keyProcessor), g.Processor.PublicKey[:])
	put([]byte(keyListeners), encodeSigners(&g.Listeners))
	put([]byte(keyApprovers), encodeSigners(&g.Approvers))
	if g.Root.Quorum > 0 {
		put([]byte(keyRoot), encodeSigners(&g.Root))
	}
	if g.TxAccesses > 0 {
		put([]byte(keyTxAccesses), binary.BigEndian.AppendUint64(nil, g.TxAccesses))
	}
	if len(g.App) > 0 {
		app, err := internals.CanonicalApp(g)
		invariant(err == nil, "genesis was not validated: %v", err)
		put([]byte(keyApp), app)
	}
}

// isOptionalParam reports whether key is a chain parameter that a genesis file may omit.
func isOptionalParam(key string) bool {
	switch key {
	case keyRoot, keyTxAccesses, keyApp:
		return true
	}
	return false
}

// forEachAccount calls put with the initial value of each account, in the order of their keys. The arguments are valid
// only during the call.
func forEachAccount(g *chain.Genesis, put func(k *chain.PublicKey, value []byte)) {
	var a account
	var value []byte
	accounts := internals.Accounts(g)
	for i := range accounts {
		a.holdings = a.holdings[:0]
		for _, h := range accounts[i].Holdings {
			a.holdings = append(a.holdings, holding{h.Asset, h.Amount})
		}
		value = a.append(value[:0])
		put(&accounts[i].Key, value)
	}
}
