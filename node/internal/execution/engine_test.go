package execution

import (
	"context"
	"crypto/ed25519"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/driver"
)

// TestEngineStandalone runs an engine whose proposals are committed immediately. The engine must build, sign and
// publish the blocks, and a restart must restore the same state and signatures.
func TestEngineStandalone(t *testing.T) {
	w, r := newChainFixture(t), newRecorder()
	cfg := w.config(r)
	cfg.State.CheckpointBlocks = 5
	restored, err := Restore(cfg)
	if err != nil {
		t.Fatal(err)
	}
	e := newEngine(cfg, restored)
	r.propose = func(b *block.Block, proposed func(error)) {
		w.events[b.Hash()] = e.Result(b.Hash()).Events
		w.commit(b)
		proposed(nil)
		ref := replication.Ref{Height: b.Header.Height, Hash: b.Hash()}
		if at := e.Committed(ref.Height); len(at) != 1 {
			t.Errorf("block %d: %d blocks were in flight", ref.Height, len(at))
		}
		r.block = b
		e.Finalize(ref.Height, 1, r)
		e.BuildOn(ref, 1)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	e.Lead(1)
	e.BuildOn(replication.Ref{Hash: e.final.Genesis().Hash()}, 1)
	// Make the first block wait for nine more clients that never arrive. Only a timer can end this wait.
	e.inflight = inflightBlocks{
		expected: 10, roundTrip: driver.PipelineMinRTT - 1,
		committed: time.Now().Add(50 * time.Millisecond),
	}
	go func() {
		defer close(ended)
		e.Run(ctx)
	}()
	const txs = 30
	for nonce := range uint64(txs) {
		if err := e.Add(w.tx(0, nonce), Attempt{Node: "node1", Number: nonce}, 0); err != nil {
			t.Fatal(err)
		}
		// Wait for each transaction, so that each gets its own block.
		st, err := e.final.Wait(ctx, block.Height(nonce)+1)
		if err != nil {
			t.Fatal(err)
		}
		if acc, err := st.Account(public(w.users[0])); err != nil || acc.Nonce != nonce+1 {
			t.Fatalf("block %d: %+v, %v", st.Height(), acc, err)
		}
	}
	tx := w.tx(0, 7)
	if rec, ok, err := e.final.Receipt(tx.Hash()); err != nil || !ok || rec.Height != 8 || rec.Hash != tx.Hash() {
		t.Errorf("receipt %+v, %v, %v", rec, ok, err)
	}
	cancel()
	<-ended
	if errs := r.errors(); len(errs) > 0 {
		t.Fatal(errs)
	}
	if len(r.finalized) != txs || r.finalized[0] != 1 || r.finalized[txs-1] != txs || len(r.rejected) > 0 {
		t.Errorf("finalized %v, rejected %v", r.finalized, r.rejected)
	}
	storetest.Write(t, w.store, blockstore.Batch{}) // wait until the latest signature is stored
	want := e.final.State()
	if restored, err = Restore(cfg); err != nil {
		t.Fatal(err)
	}
	if st := restored.Final.State(); st.Height() != txs || st.Root() != want.Root() {
		t.Errorf("restored %d/%x, want %d/%x", st.Height(), st.Root(), want.Height(), want.Root())
	}
	if f, err := restored.Final.Final(txs); err != nil ||
		!block.VerifySignature(w.key.Public().(ed25519.PublicKey), f.Block.Hash(), f.Signature) {
		t.Errorf("the newest block is not signed: %v", err)
	}
	if h, hash := w.store.SignerRecord(); h != txs || hash != want.BlockHash() {
		t.Errorf("the signer's record is %d/%v", h, hash)
	}
}

// buildAcrossCommit proposes a block with one transaction. Before the owner loop has processed the proposal, the commit
// of the parent block sets the parent as the tip again, and a second transaction arrives. buildAcrossCommit returns the
// heights of the proposed blocks, and the rejections.
func buildAcrossCommit(
	t *testing.T, second func(*chainFixture) *statemachine.Tx, change func(*Engine),
) ([]block.Height, []Rejection) {
	t.Helper()
	w, r := newChainFixture(t), newRecorder()
	states, blocks := w.chained(0)
	e := w.engine(r, states[0], states[0])
	change(e)
	var heights []block.Height
	var latest *block.Block
	var result func(error)
	r.propose = func(b *block.Block, proposed func(error)) {
		heights = append(heights, b.Header.Height)
		latest = b
		result = proposed
	}
	run := func(txs ...*statemachine.Tx) {
		for _, tx := range txs {
			if err := e.Add(tx, Attempt{Node: "a", Number: 1}, 0); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := e.runPending(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	parent := replication.Ref{Hash: blocks[0].Hash()}
	e.Lead(1)
	e.BuildOn(parent, 1)
	run(w.tx(0, 0))
	e.BuildOn(parent, 1)
	run(second(w))
	result(nil)
	run() // the owner loop reports the new tip only after it has processed the proposal
	e.BuildOn(replication.Ref{Height: 1, Hash: latest.Hash()}, 1)
	run()
	return heights, r.rejected
}

// spendAll returns a transaction that is valid only after its sender has received a payment from [chainFixture.tx].
func spendAll(w *chainFixture) *statemachine.Tx { return w.payment(7, 0, 0, "1000001") }

// TestNoBuildBelowOwnBlock verifies that once a leader has proposed a block, it no longer evaluates transactions
// against that block's parent (internals/transactions.md T3).
func TestNoBuildBelowOwnBlock(t *testing.T) {
	for name, second := range map[string]func(*chainFixture) *statemachine.Tx{
		"the next nonce":      func(w *chainFixture) *statemachine.Tx { return w.tx(0, 1) },
		"the received amount": spendAll,
	} {
		heights, rejected := buildAcrossCommit(t, second, func(*Engine) {})
		if !slices.Equal(heights, []block.Height{1, 2}) || len(rejected) > 0 {
			t.Errorf("%s: proposed the blocks %v, rejected %+v", name, heights, rejected)
		}
	}
}
