package execution

import (
	"context"
	"crypto/ed25519"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/raftify/core"
)

// waitTimeout is the timeout for every wait. It allows for a slow machine and the race detector.
const waitTimeout = 3 * time.Minute

// chainFixture is a test chain that runs the built-in ledger, together with one node's store.
type chainFixture struct {
	t       *testing.T
	genesis *chain.Genesis
	key     ed25519.PrivateKey
	users   []ed25519.PrivateKey
	ex      *statemachine.Executor
	fs      vfs.FS
	store   *blockstore.Store
	events  map[block.Hash]*block.Events // the events of the blocks that the fixture has built
}

func public(k ed25519.PrivateKey) (p chain.PublicKey) {
	copy(p[:], k.Public().(ed25519.PublicKey))
	return p
}

func newChainFixture(t *testing.T) *chainFixture {
	t.Helper()
	w := &chainFixture{t: t, key: storetest.Key(200), fs: vfs.NewMem(), events: map[block.Hash]*block.Events{}}
	w.genesis = &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: public(w.key)}, Balances: map[chain.PublicKey]map[string]chain.Amount{},
	}
	for i := range 8 {
		k := storetest.Key(byte(100 + i))
		w.users = append(w.users, k)
		w.genesis.Balances[public(k)] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1_000_000)}
	}
	// The users' accounts fit into one tree node. These idle accounts add nodes that all checkpoints share, and that
	// get the lowest ids.
	for i := range byte(16) {
		idle := chain.PublicKey{0, i / 4, i + 1}
		w.genesis.Balances[idle] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1)}
	}
	w.ex = w.executor(w.genesis, chain.Ledger())
	w.store = storetest.Open(t, w.fs)
	return w
}

func (w *chainFixture) executor(g *chain.Genesis, app chain.App) *statemachine.Executor {
	w.t.Helper()
	ex, err := statemachine.New(g, app)
	if err != nil {
		w.t.Fatal(err)
	}
	return ex
}

// tx returns a payment of 1 from the given user to user 7.
func (w *chainFixture) tx(user int, nonce uint64) *statemachine.Tx {
	w.t.Helper()
	return w.payment(user, 7, nonce, "1")
}

func (w *chainFixture) payment(user, payee int, nonce uint64, amount string) *statemachine.Tx {
	w.t.Helper()
	to := public(w.users[payee])
	raw, err := client.BuildTransfer(client.Chain{ID: "test"}, w.users[user], nonce,
		client.Transfer{To: to[:], Asset: chain.NativeAsset, Amount: amount})
	if err != nil {
		w.t.Fatal(err)
	}
	tx, err := w.ex.Parse(raw)
	if err != nil {
		w.t.Fatal(err)
	}
	return tx
}

// build builds a block that contains tx on top of a state, and returns the block and the resulting state.
func (w *chainFixture) build(on *statemachine.State, tx *statemachine.Tx) (*block.Block, *statemachine.State) {
	w.t.Helper()
	b, next, _, err := w.ex.Build(on, statemachine.BuildSpec{Proposer: "other", Term: 1}, []*statemachine.Tx{tx})
	if err != nil || b == nil {
		w.t.Fatal(b, err)
	}
	w.events[b.Hash()] = next.Events()
	return b, next
}

// chained builds a chain of n blocks on top of genesis, without storing it. It returns the states and the blocks, both
// indexed by height.
func (w *chainFixture) chained(n uint64) ([]*statemachine.State, []*block.Block) {
	w.t.Helper()
	genesis, st, err := w.ex.Genesis(nil)
	if err != nil {
		w.t.Fatal(err)
	}
	states, blocks := []*statemachine.State{st}, []*block.Block{genesis}
	for nonce := range n {
		b, next := w.build(st, w.tx(0, nonce))
		states, blocks, st = append(states, next), append(blocks, b), next
	}
	return states, blocks
}

// storeGenesis stores block 0.
func (w *chainFixture) storeGenesis() {
	w.t.Helper()
	genesis, _, err := w.ex.Genesis(nil)
	if err != nil {
		w.t.Fatal(err)
	}
	storetest.Write(w.t, w.store, blockstore.Batch{Append: []*block.Block{genesis}})
}

// commit stores blocks above genesis as committed.
func (w *chainFixture) commit(blocks ...*block.Block) {
	w.t.Helper()
	last := blocks[len(blocks)-1]
	var results []block.Result // without write sets, so that a restart executes the blocks
	for _, b := range blocks {
		results = append(results, block.Result{Height: b.Header.Height, Events: w.events[b.Hash()]})
	}
	storetest.Write(w.t, w.store, blockstore.Batch{Append: blocks, Results: results, Commit: &blockstore.Commit{
		Height: last.Header.Height, Hash: last.Hash(), CTerm: 1, From: blocks[0].Header.Height,
	}})
}

// sign stores the signature of a committed block.
func (w *chainFixture) sign(b *block.Block) {
	w.t.Helper()
	storetest.Write(w.t, w.store, blockstore.Batch{Signed: []blockstore.Signed{
		{Height: b.Header.Height, Hash: b.Hash(), Signature: block.Sign(w.key, b.Hash())},
	}})
}

// config returns a Config in which r stands in for the node's other components.
func (w *chainFixture) config(r *recorder) Config {
	return Config{
		ID: "node1", Keys: keyring.FromKey(w.key), Store: w.store, Executor: w.ex, Sections: settings.Default(),
		Logger: zerolog.Nop(), Monitor: health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry()),
		Growth: &mempool.Limiter{}, View: &r.view, Owner: r, Observer: r, Repairer: r, Loop: r, Clock: r,
	}
}

func (*recorder) BlockTimeMs() (int64, bool) { return time.Now().UnixMilli(), true }

// engine returns an Engine that has not been started. Its final chain ends at the state final, and its state cache
// contains cached.
func (w *chainFixture) engine(r *recorder, final *statemachine.State, cached ...*statemachine.State) *Engine {
	w.t.Helper()
	return w.engineWith(w.config(r), final, cached...)
}

func (w *chainFixture) engineWith(cfg Config, final *statemachine.State, cached ...*statemachine.State) *Engine {
	w.t.Helper()
	genesis, _, err := w.ex.Genesis(nil)
	if err != nil {
		w.t.Fatal(err)
	}
	states := newStateCache()
	for _, st := range cached {
		states.put(st, 0)
	}
	return newEngine(cfg, &RestoredChain{Final: NewFinalChain(w.store, genesis, final), states: states})
}

// child returns a child block such as only a faulty executor would build. Its state root is the parent's, with root
// XORed into the first byte.
func child(of *block.Block, root byte) *block.Block {
	h := of.Header
	h.Height, h.Parent, h.StateRoot[0], h.Proposer = h.Height+1, of.Hash(), h.StateRoot[0]^root, "test"
	return block.New(h, nil)
}

// recorder stands in for the other components of a node, and records the calls that they receive. It never repairs
// anything.
type recorder struct {
	view    pubsub.Value[replication.View]
	propose func(b *block.Block, proposed func(error))
	install func(s *Snapshot, start func() bool, done func(error))
	// block is the block that the fake replication core holds in memory. If rolledBack is set, LacksBlock returns true
	// for every block.
	block      *block.Block
	rolledBack bool

	mu        sync.Mutex
	finalized []block.Height
	installed []block.Height
	rejected  []Rejection
	results   map[block.Hash]consensus.Result
	corrupted []error // arguments of ReportStateCorrupt
	failed    []error
}

func newRecorder() *recorder {
	r := &recorder{results: map[block.Hash]consensus.Result{}}
	r.view.Store(&replication.View{Role: core.RoleLeader})
	return r
}

func (r *recorder) Finalized(b *block.Block) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.finalized = append(r.finalized, b.Header.Height)
}

func (r *recorder) Installed(b *block.Block, _ *statemachine.State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.installed = append(r.installed, b.Header.Height)
}

func (r *recorder) Rejected(_ core.Term, rejections []Rejection) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rejected = append(r.rejected, rejections...)
}

func (r *recorder) RepairNow(context.Context, error) bool { return false }
func (r *recorder) Report(err error) bool                 { return blockstore.IsCorruption(err) }

func (r *recorder) ReportStateCorrupt(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.corrupted = append(r.corrupted, cause)
}

func (r *recorder) Fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = append(r.failed, err)
}

func (r *recorder) Propose(b *block.Block, proposed func(error)) bool {
	r.propose(b, proposed)
	return true
}

func (r *recorder) Executed(b block.Hash, result func() consensus.Result) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results[b] = result()
	return true
}

func (r *recorder) Install(s consensus.Snapshot, start func() bool, done func(error)) bool {
	r.install(s.(*Snapshot), start, done)
	return true
}

func (r *recorder) WithChain(use func(consensus.LocalChain)) bool {
	use(r)
	return true
}

func (r *recorder) BlockAt(h block.Height) (*block.Block, bool) {
	return r.block, r.block != nil && r.block.Header.Height == h
}

// MaySign asks a real replication core, which has committed the block and has the role given in the view.
func (r *recorder) MaySign(ref replication.Ref) bool {
	c, err := replication.New(replication.Options{
		Reader: r, Tip: ref, Commit: replication.CommitRecord{Ref: ref}, MinElection: time.Second, MaxInflight: 1,
	})
	if err != nil {
		panic(err)
	}
	c.Observe(core.Instant{}, core.Status{Role: r.view.Load().Role})
	return c.MaySign(ref)
}

func (*recorder) HashAt(block.Height) (block.Hash, bool) { return block.Hash{}, false }

func (r *recorder) LacksBlock(replication.Ref) bool { return r.rolledBack }

// errors returns everything that would have stopped the node.
func (r *recorder) errors() []error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append(slices.Clone(r.failed), r.corrupted...)
}

// newEngine creates an Engine together with its signer, as a processor does.
func newEngine(cfg Config, r *RestoredChain) *Engine {
	cfg.Signatures = consensus.NewSignatures(consensus.SignerConfig{
		Keys: cfg.Keys, Store: cfg.Store, Final: r.Final, Loop: cfg.Loop, View: cfg.View, Trusted: cfg.Trusted,
		Repairer: cfg.Repairer, Logger: cfg.Logger,
	})
	return New(cfg, r)
}
