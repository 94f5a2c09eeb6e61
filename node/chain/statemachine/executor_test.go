package statemachine

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

func kinds(results []TxResult) []TxOutcome {
	ks := make([]TxOutcome, len(results))
	for i, v := range results {
		ks[i] = v.Outcome
	}
	return ks
}

func TestBuildResults(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, testGenesis(ws))
	txs := mustParse(t, e,
		ws[0].transfer(0, ws[1].pub, "400"),
		ws[0].transfer(1, ws[1].pub, "601"),  // overspend
		ws[0].transfer(1, ws[2].pub, "600"),  // reuses the rejected transaction's nonce
		ws[1].transfer(1, ws[0].pub, "1"),    // nonce too high
		ws[1].transfer(0, ws[0].pub, "1400"), // spends an amount received in this block
		ws[0].transfer(1, ws[1].pub, "1"),    // nonce too low
		ws[2].messages(0, 0, transferJSON(ws[0].pub, "silver", "1")),
		ws[2].messages(0, 0, transferJSON(ws[0].pub, "gold", "1")),
	)
	b, next, results := mustBuild(t, e, s, txs...)
	want := []TxOutcome{
		OutcomeIncluded, OutcomeRejected, OutcomeIncluded, OutcomeNonceTooHigh, OutcomeIncluded, OutcomeNonceTooLow,
		OutcomeRejected, OutcomeRejected,
	}
	if got := kinds(results); !slices.Equal(got, want) {
		t.Fatalf("results %v, want %v", got, want)
	}
	for i, index := range map[int]int{0: 0, 2: 1, 4: 2} {
		if results[i].Index != index || b.Txs[index] != txs[i].Raw() {
			t.Errorf("candidate %d: index %d, want %d", i, results[i].Index, index)
		}
	}
	if v := results[3]; v.Err.Kind != BadNonce || v.Err.ExpectedNonce != 0 {
		t.Errorf("ahead: %+v", v.Err)
	}
	if v := results[5]; v.Err.Kind != BadNonce || v.Err.ExpectedNonce != 2 {
		t.Errorf("behind: %+v", v.Err)
	}
	for i, text := range map[int]string{
		1: "holds 600 native, but needs 601", 6: `unknown asset "silver"`, 7: "holds 0 gold, but needs 1",
	} {
		if v := results[i]; v.Err.Kind != Rejected || !strings.Contains(v.Err.Message, text) {
			t.Errorf("candidate %d: %v, want %q", i, v.Err, text)
		}
	}
	for i, amount := range []string{"1400", "0", "1600"} {
		if got := balance(t, next, ws[i].pub, chain.NativeAsset); got != amount {
			t.Errorf("wallet %d holds %s, want %s", i, got, amount)
		}
	}
	if a, _ := next.Account(ws[0].pub); a.Nonce != 2 {
		t.Errorf("nonce %d, want 2", a.Nonce)
	}
	if a, _ := s.Account(ws[0].pub); a.Nonce != 0 || a.Balances[chain.NativeAsset] != "1000" {
		t.Errorf("the parent state changed: %+v", a)
	}

	h := b.Header
	if h.Height != 1 || h.Parent != s.BlockHash() || h.ChainID != "test" || h.Proposer != "node1" || h.Term != 3 ||
		h.TimeMs != s.TimeMs()+10 || h.StateRoot != next.Root() || h.ChainVersion != chain.LedgerVersion {
		t.Errorf("header %+v", h)
	}
	if next.Height() != 1 || next.BlockHash() != b.Hash() || next.TimeMs() != h.TimeMs {
		t.Errorf("state at %d %s %d", next.Height(), next.BlockHash(), next.TimeMs())
	}
	// Use a new executor, which has not cached these signatures.
	applied, err := newExecutor(t, testGenesis(ws)).Apply(s, b)
	if err != nil {
		t.Fatal(err)
	}
	if applied.Root() != next.Root() || applied.BlockHash() != b.Hash() {
		t.Error("Apply reached another state than Build")
	}
}

func TestBuildWithoutTransactions(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	b, next, results := mustBuild(t, e, s, mustParse(t, e, ws[0].transfer(4, ws[1].pub, "1"))...)
	if b != nil || next != s || results[0].Outcome != OutcomeNonceTooHigh {
		t.Errorf("block %v, results %v", b, results)
	}
}

func TestTransactionIsAtomic(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, testGenesis(ws))
	pay := func(amounts ...string) string {
		var list []string
		for _, a := range amounts {
			list = append(list, transferJSON(ws[1].pub, chain.NativeAsset, a))
		}
		return strings.Join(list, ",")
	}
	txs := mustParse(t, e,
		ws[0].messages(0, 0, pay("300", "300", "401")), // the last one fails
		ws[0].messages(0, 0, pay("300", "300", "400")),
	)
	b, next, results := mustBuild(t, e, s, txs...)
	if got := kinds(results); !slices.Equal(got, []TxOutcome{OutcomeRejected, OutcomeIncluded}) {
		t.Fatalf("results %v", got)
	}
	if !strings.Contains(results[0].Err.Message, "message 2") {
		t.Errorf("reason %q", results[0].Err.Message)
	}
	if got := balance(t, next, ws[1].pub, chain.NativeAsset); got != "2000" {
		t.Errorf("payee holds %s", got)
	}
	// A rejected transaction leaves no trace: the same block without it has the same root.
	_, alone, _ := mustBuild(t, e, s, txs[1])
	if alone.Root() != next.Root() {
		t.Error("a rejected transaction left a trace in the state")
	}
	if len(b.Txs) != 1 {
		t.Errorf("%d transactions", len(b.Txs))
	}
}

func TestTransferToSender(t *testing.T) {
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws))
	_, next, results := mustBuild(t, e, s, mustParse(t, e,
		ws[0].transfer(0, ws[0].pub, "1000"), ws[0].transfer(1, ws[0].pub, "1001"))...)
	if got := kinds(results); !slices.Equal(got, []TxOutcome{OutcomeIncluded, OutcomeRejected}) {
		t.Fatalf("results %v", got)
	}
	if a, _ := next.Account(ws[0].pub); a.Nonce != 1 || a.Balances[chain.NativeAsset] != "1000" {
		t.Errorf("%+v", a)
	}
}

func TestMaxHeight(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	pay := transferJSON(ws[1].pub, chain.NativeAsset, "1")
	_, s, results := mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 1, pay))...) // height 1 is the limit
	if results[0].Outcome != OutcomeIncluded {
		t.Fatalf("at max_height: %+v", results[0])
	}
	if _, _, again := mustBuild(t, e, s,
		mustParse(t, e, ws[0].messages(0, 1, pay))...); again[0].Outcome != OutcomeNonceTooLow {
		t.Errorf("included, and sent again past max_height: %+v", again[0])
	}
	_, _, results = mustBuild(t, e, s, mustParse(t, e, ws[0].messages(1, 1, pay), ws[0].messages(1, 0, pay))...)
	if v := results[0]; v.Outcome != OutcomeRejected || v.Err.Kind != Rejected {
		t.Errorf("past max_height: %+v", v)
	}
	if results[1].Outcome != OutcomeIncluded {
		t.Errorf("max_height 0 means no limit: %+v", results[1])
	}
}

func TestBlockTimeIsMonotonic(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	b, _, _, err := e.Build(s, BuildSpec{NowMs: s.TimeMs() - 5000}, mustParse(t, e, ws[0].transfer(0, ws[1].pub, "1")))
	if err != nil || b.Header.TimeMs != s.TimeMs() {
		t.Errorf("time %d after %d, %v", b.Header.TimeMs, s.TimeMs(), err)
	}
}

func TestBuildRespectsLimits(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, testGenesis(ws))
	small := mustParse(t, e, ws[0].transfer(0, ws[1].pub, "1"), ws[1].transfer(0, ws[2].pub, "1"))
	payment := transferJSON(ws[0].pub, chain.NativeAsset, "1")
	large := mustParse(t, e, ws[2].messages(0, 0, payment+strings.Repeat(","+payment, 15)))[0]
	build := func(spec BuildSpec, txs ...*Tx) (*block.Block, []TxResult) {
		b, _, results, err := e.Build(s, spec, txs)
		if err != nil {
			t.Fatal(err)
		}
		return b, results
	}
	one, _ := build(BuildSpec{}, small[0])

	for _, c := range []struct {
		name string
		spec BuildSpec
		txs  []*Tx
		want []TxOutcome
	}{
		{"transactions", BuildSpec{MaxTxs: 1}, small, []TxOutcome{OutcomeIncluded, OutcomeBlockFull}},
		{"exact bytes", BuildSpec{MaxBytes: one.Size()}, small[:1], []TxOutcome{OutcomeIncluded}},
		{"a byte too few", BuildSpec{MaxBytes: one.Size() - 1}, small[:1], []TxOutcome{OutcomeRejected}},
		{
			"a large one closes the block",
			BuildSpec{MaxBytes: one.Size() + 1000},
			[]*Tx{small[0], large, small[1]},
			[]TxOutcome{OutcomeIncluded, OutcomeBlockFull, OutcomeBlockFull},
		},
		{
			"what never fits does not",
			BuildSpec{MaxBytes: one.Size() + 1000},
			[]*Tx{large, small[0]},
			[]TxOutcome{OutcomeRejected, OutcomeIncluded},
		},
	} {
		b, results := build(c.spec, c.txs...)
		if got := kinds(results); !slices.Equal(got, c.want) {
			t.Errorf("%s: results %v, want %v", c.name, got, c.want)
		}
		for _, v := range results {
			if v.Outcome == OutcomeRejected && v.Err.Kind != TooLarge {
				t.Errorf("%s: %v", c.name, v.Err)
			}
		}
		if b != nil && c.spec.MaxBytes > 0 && (b.Size() > c.spec.MaxBytes || b.Size() != len(b.Encode())) {
			t.Errorf("%s: block of %d bytes", c.name, b.Size())
		}
	}
	if _, _, _, err := e.Build(s, BuildSpec{Proposer: strings.Repeat("x", 1000)}, small); err == nil {
		t.Error("a proposer that no header can hold was accepted")
	}
}

func TestApplyRefusesBadBlocks(t *testing.T) {
	ws := newWallets(20)
	e, s := newChain(t, testGenesis(ws))
	raw := make([]*block.Tx, 0, len(ws))
	for i, w := range ws {
		raw = append(raw, w.transfer(0, ws[(i+1)%len(ws)].pub, "7"))
	}
	good, next, _ := mustBuild(t, e, s, mustParse(t, e, raw...)...)

	// Corrupt the signature of a transaction that the executor has already verified.
	badSig := &block.Tx{Payload: raw[3].Payload, Signature: raw[3].Signature}
	badSig.Signature[5] ^= 1
	with := func(i int, tx *block.Tx) []*block.Tx {
		txs := slices.Clone(raw)
		txs[i] = tx
		return txs
	}
	header := func(change func(h *block.Header)) *block.Block {
		h := good.Header
		change(&h)
		return block.New(h, raw)
	}
	lying := *good
	lying.Header.TxRoot[0] ^= 1

	for name, c := range map[string]struct {
		b    *block.Block
		want error
		text string
	}{
		"chain":         {header(func(h *block.Header) { h.ChainID = "other" }), errInvalidBlock, `chain ID is "other"`},
		"height":        {header(func(h *block.Header) { h.Height++ }), errInvalidBlock, "height"},
		"parent":        {header(func(h *block.Header) { h.Parent[0] ^= 1 }), errInvalidBlock, "parent"},
		"time":          {header(func(h *block.Header) { h.TimeMs = s.TimeMs() - 1 }), errInvalidBlock, "time"},
		"version":       {header(func(h *block.Header) { h.ChainVersion = "2" }), errInvalidBlock, "chain version"},
		"tx root":       {&lying, errInvalidBlock, "transaction root"},
		"empty":         {block.New(good.Header, nil), errInvalidBlock, "no transactions"},
		"root":          {header(func(h *block.Header) { h.StateRoot[0] ^= 1 }), errRootMismatch, ""},
		"missing tx":    {block.New(good.Header, raw[1:]), errRootMismatch, ""},
		"bad signature": {block.New(good.Header, with(3, badSig)), errInvalidBlock, "transaction 3: bad_signature"},
		"twice":         {block.New(good.Header, with(1, raw[0])), errInvalidBlock, "transaction 1: bad_nonce"},
		"malformed": {
			block.New(good.Header, with(9, ws[9].sign("{}"))), errInvalidBlock,
			"transaction 9: malformed",
		},
		"ahead": {
			block.New(good.Header, with(9, ws[9].transfer(1, ws[0].pub, "1"))), errInvalidBlock,
			"transaction 9: bad_nonce",
		},
		"events hash":   {header(func(h *block.Header) { h.EventsHash[0] ^= 1 }), errInvalidBlock, "the latest events"},
		"events height": {header(func(h *block.Header) { h.EventsHeight = 0 }), errInvalidBlock, "the latest events"},
		"overspend": {
			block.New(good.Header, with(9, ws[9].transfer(0, ws[0].pub, "2000"))), errInvalidBlock,
			"transaction 9: rejected",
		},
	} {
		got, err := e.Apply(s, c.b)
		if got != nil || !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, want %v with %q", name, err, c.want, c.text)
		}
	}

	_, err := e.Apply(s, header(func(h *block.Header) { h.StateRoot = block.Hash{7} }))
	var mismatch *rootMismatchError
	if !errors.As(err, &mismatch) || mismatch.Height != 1 || mismatch.Header != (block.Hash{7}) ||
		mismatch.Computed != next.Root() || errors.Is(err, errInvalidBlock) {
		t.Errorf("mismatch %+v", err)
	}
	if _, err := e.Apply(s, good); err != nil {
		t.Errorf("the good block: %v", err)
	}
	if _, err := e.Apply(next, good); !errors.Is(err, errInvalidBlock) {
		t.Errorf("the same block again: %v", err)
	}
}

func TestApplyDoesNotVerifyTwice(t *testing.T) {
	ws := newWallets(40)
	e, s := newChain(t, testGenesis(ws))
	raw := make([]*block.Tx, len(ws))
	for i, w := range ws {
		raw[i] = w.transfer(0, ws[0].pub, "1")
	}
	b, _, _ := mustBuild(t, e, s, mustParse(t, e, raw...)...)
	if !e.verified.has(sigCacheKey{raw[7].Hash(), raw[7].Signature}) {
		t.Error("a parsed signature is not remembered")
	}
	forged := raw[7].Signature
	forged[0] ^= 1
	if e.verified.has(sigCacheKey{raw[7].Hash(), forged}) {
		t.Error("another signature of the same payload is taken for verified")
	}
	other := newExecutor(t, testGenesis(ws))
	if _, err := other.Apply(s, b); err != nil {
		t.Fatal(err)
	}
	if !other.verified.has(sigCacheKey{raw[39].Hash(), raw[39].Signature}) {
		t.Error("Apply does not remember what it verified")
	}
}

func TestSigCacheIsBounded(t *testing.T) {
	const size, all = 1000, 5000
	s := newSigCache(size)
	key := func(i int) sigCacheKey { return sigCacheKey{hash: sha256.Sum256(fmt.Append(nil, i))} }
	if s.has(sigCacheKey{}) {
		t.Error("an empty set has the zero key")
	}
	forgotten := 0
	for i := range all {
		if s.has(key(i)) || i > size && s.has(key(i-size-1)) {
			t.Fatalf("key %d is there before it was added, or key %d after %d newer ones", i, i-size-1, size)
		}
		if s.add(key(i)); !s.has(key(i)) || len(s.keys) > size {
			t.Fatalf("key %d is missing, or %d keys are too many", i, len(s.keys))
		}
		if !s.has(key(max(0, i-size/32))) {
			forgotten++
		}
	}
	if forgotten > all/50 {
		t.Errorf("%d of %d keys were forgotten early", forgotten, all)
	}
}

func TestLoadState(t *testing.T) {
	ws := newWallets(5)
	store := nodeMap{}
	e := newExecutor(t, testGenesis(ws))
	_, s, err := e.Genesis(store)
	if err != nil {
		t.Fatal(err)
	}
	b, s, _ := mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 0, transferJSON(ws[3].pub, "gold", "5")))...)
	root := store.save(t, s.Map())

	loaded, err := LoadState(store, s.Root(), root, s.Height(), s.BlockHash(), s.TimeMs())
	if err != nil {
		t.Fatal(err)
	}
	if loaded.Height() != 1 || loaded.BlockHash() != b.Hash() || loaded.Root() != s.Root() ||
		loaded.ChainID() != "test" ||
		loaded.ChainVersion() != chain.LedgerVersion || loaded.TimeMs() != b.Header.TimeMs {
		t.Errorf("loaded %+v", loaded)
	}
	if g := testGenesis(ws); loaded.Signers().At(1) != block.Key(g.Processor.PublicKey) ||
		loaded.Listeners().Quorum != 1 || !slices.Equal(loaded.Listeners().PublicKeys, g.Listeners.Sorted()) ||
		loaded.Approvers().Quorum != 0 {
		t.Errorf("parameters %+v", loaded.params)
	}
	if got := balance(t, loaded, ws[3].pub, "gold"); got != "5" {
		t.Errorf("gold %s", got)
	}
	// The original state and the loaded state produce the same next block.
	txs := mustParse(t, e, ws[1].transfer(0, ws[0].pub, "5"))
	_, a, _ := mustBuild(t, e, s, txs...)
	_, c, _ := mustBuild(t, e, loaded, txs...)
	if a.Root() != c.Root() {
		t.Error("the loaded state goes on differently")
	}
	if _, err := LoadState(store, block.Hash{1}, root, 1, b.Hash(), 0); err == nil {
		t.Error("a root that is not there was loaded")
	}
	if _, err := LoadState(store, block.Hash(merkle.EmptyRoot()), 0, 0, b.Hash(), 0); !errors.Is(err, ErrBadState) {
		t.Errorf("the empty state was loaded: %v", err)
	}
}

// A node that cannot read its state must report a store error, rather than declare a transaction or block invalid.
func TestStoreErrorsDoNotRejectTransactions(t *testing.T) {
	ws := newWallets(30)
	store := nodeMap{}
	e := newExecutor(t, testGenesis(ws))
	_, s, err := e.Genesis(store)
	if err != nil {
		t.Fatal(err)
	}
	root := store.save(t, s.Map())
	txs := mustParse(t, e, ws[0].transfer(0, ws[1].pub, "5"))
	good, _, _ := mustBuild(t, e, s, txs...)

	broken, failed := &failingStore{nodes: store, err: errors.New("disk on fire")}, 0
	for left := 0; ; left++ {
		broken.left = 1000
		loaded, err := LoadState(broken, s.Root(), root, 0, s.BlockHash(), s.TimeMs())
		if err != nil {
			t.Fatal(err)
		}
		again, err := merkle.Load(broken, merkle.Hash(s.Root()), root, merkle.WithCacheBytes(0))
		if err != nil {
			t.Fatal(err)
		}
		loaded.tree = again
		broken.left = left
		_, _, _, buildErr := e.Build(loaded, BuildSpec{}, txs)
		broken.left = left
		_, applyErr := e.Apply(loaded, good)
		if buildErr == nil && applyErr == nil {
			break
		}
		failed++
		for _, err := range []error{buildErr, applyErr} {
			if err != nil && (!errors.Is(err, broken.err) || errors.Is(err, errInvalidBlock) ||
				errors.Is(err, errRootMismatch)) {
				t.Fatalf("after %d reads: %v", left, err)
			}
		}
	}
	if failed < 2 {
		t.Errorf("only %d reads could fail", failed)
	}
}

// nodeMap is an in-memory store of Merkle tree nodes.
type nodeMap map[merkle.NodeID][]byte

var errNoNode = errors.New("no such node")

func (m nodeMap) Node(id merkle.NodeID) ([]byte, error) {
	if enc, ok := m[id]; ok {
		return enc, nil
	}
	return nil, errNoNode
}

// save stores tree and returns the ID of its root node.
func (m nodeMap) save(tb testing.TB, tree *merkle.Map) merkle.NodeID {
	tb.Helper()
	tree = tree.Freeze()
	saved, err := tree.Save(merkle.NodeID(len(m)+1), func(id merkle.NodeID, rec []byte) error {
		m[id] = bytes.Clone(rec)
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
	tree.MarkStored()
	return saved.Root
}

// failingStore fails after a number of reads.
type failingStore struct {
	nodes nodeMap
	left  int
	err   error
}

func (f *failingStore) Node(id merkle.NodeID) ([]byte, error) {
	if f.left--; f.left < 0 {
		return nil, f.err
	}
	return f.nodes.Node(id)
}
