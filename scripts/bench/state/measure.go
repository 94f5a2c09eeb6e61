package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
)

const senders = 512

// testChain is a chain with a store.
type testChain struct {
	dir      string
	keys     []ed25519.PrivateKey
	nonces   []uint64
	proc     ed25519.PrivateKey
	gen      *chain.Genesis
	ex       *chain.Executor
	store    *blockstore.Store
	sections settings.Sections
	st       *chain.State
}

func seeded(kind byte, i uint64) ed25519.PrivateKey {
	seed := make([]byte, ed25519.SeedSize)
	seed[0] = kind
	binary.BigEndian.PutUint64(seed[8:], i)
	return ed25519.NewKeyFromSeed(seed)
}

func public(k ed25519.PrivateKey) (p chain.PublicKey) {
	copy(p[:], k.Public().(ed25519.PublicKey))
	return p
}

func newTestChain(o options) (*testChain, error) {
	dir, err := os.MkdirTemp(o.dir, "bench-state-*")
	if err != nil {
		return nil, err
	}
	w := &testChain{dir: dir, proc: seeded(1, 0), sections: settings.Default()}
	w.sections.Limits.StoreCacheBytes = int(o.cache << 20)
	w.sections.Limits.StateCacheBytes = int(o.stateCache << 20)
	w.gen = &chain.Genesis{
		ChainID: "bench", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: public(w.proc)}, Balances: map[chain.PublicKey]map[string]chain.Amount{},
	}
	for i := range uint64(senders) {
		k := seeded(2, i)
		w.keys = append(w.keys, k)
		w.gen.Balances[public(k)] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1 << 40)}
	}
	w.nonces = make([]uint64, senders)
	if w.ex, err = chain.New(w.gen, chain.Ledger{}); err != nil {
		return nil, err
	}
	return w, w.open()
}

func (t *testChain) open() (err error) {
	t.store, err = blockstore.Open(blockstore.Options{
		Dir: filepath.Join(t.dir, "data"), Logger: zerolog.Nop(),
		CacheBytes: int64(t.sections.Limits.StoreCacheBytes),
	})
	return err
}

func (t *testChain) mapOptions() []merkle.Option {
	return t.sections.MapOptions()
}

func (t *testChain) enqueue(b blockstore.Batch) error {
	done := make(chan error, 1)
	t.store.Enqueue(b, func(err error) { done <- err })
	return <-done
}

// account returns account i of the initial state. The account has no known private key.
func account(i uint64) (p chain.PublicKey) {
	rng := rand.NewPCG(i, 7)
	for j := 0; j < len(p); j += 8 {
		binary.BigEndian.PutUint64(p[j:], rng.Uint64())
	}
	return p
}

// genesis stores block 0.
func (t *testChain) genesis() (*block.Block, *chain.State, error) {
	genesisBlock, st, err := t.ex.Genesis(t.store, t.mapOptions()...)
	if err != nil {
		return nil, nil, err
	}
	return genesisBlock, st, t.enqueue(blockstore.Batch{Append: []*block.Block{genesisBlock}})
}

// fill adds n accounts to the genesis state, writing checkpoints as it goes.
func (t *testChain) fill(ctx context.Context, n int, cold bool) error {
	genesisBlock, st, err := t.genesis()
	if err != nil {
		return err
	}
	m := st.Map()
	value, ok, err := m.Get(chain.AccountKey(public(t.keys[0])))
	if err != nil || !ok {
		return fmt.Errorf("no account to copy: %w", err)
	}
	keys := make([]chain.PublicKey, n)
	for i := range keys {
		keys[i] = account(uint64(i))
	}
	slices.SortFunc(keys, func(a, b chain.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	for len(keys) > 0 {
		part := keys[:min(20_000, len(keys))]
		keys = keys[len(part):]
		changes := make([]merkle.Change, 0, len(part))
		for _, k := range part {
			changes = append(changes, merkle.Change{Key: chain.AccountKey(k), Value: value})
		}
		if m, err = m.Update(changes); err != nil {
			return err
		}
		if len(keys) == 0 {
			m = m.Freeze()
		}
		if m.Frozen() {
			if _, err := t.store.SaveState(ctx, m, 0, genesisBlock.Hash()); err != nil {
				return err
			}
			if err := t.prune(1); err != nil {
				return err
			}
		}
	}
	if err := t.store.Close(); err != nil {
		return err
	}
	if err := t.open(); err != nil {
		return err
	}
	if err := t.load(); err != nil || cold {
		return err
	}
	return t.st.Map().Prefetch(func() error { return ctx.Err() })
}

func (t *testChain) prune(keep int) error {
	for more := true; more; {
		var err error
		if more, err = t.store.PruneState(keep, t.store.Committed().Height); err != nil {
			return err
		}
	}
	return nil
}

func (t *testChain) load() error {
	cp, ok := t.store.Checkpoint()
	if !ok {
		return errors.New("no checkpoint")
	}
	b, err := t.store.Block(cp.Height)
	if err != nil {
		return err
	}
	t.st, err = chain.LoadState(t.store, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs, t.mapOptions()...)
	return err
}

// transfers creates and parses the next n transactions. Parse verifies the signatures, so that Build does not do it
// later.
func (t *testChain) transfers(n int, to func() chain.PublicKey) ([]*chain.Tx, error) {
	txs := make([]*chain.Tx, n)
	errs := make([]error, n)
	payloads := make([][]byte, n)
	for i := range txs {
		s := i % senders
		payloads[i] = fmt.Appendf(nil,
			`{"chain_id":"bench","public_key":"%s","nonce":%d,"messages":[{"type":"transfer","to":"%s",`+
				`"asset":"native","amount":"1"}]}`,
			public(t.keys[s]), t.nonces[s], to())
		t.nonces[s]++
	}
	var wg sync.WaitGroup
	for part := range 2 {
		wg.Go(func() {
			for i := part; i < n; i += 2 {
				txs[i], errs[i] = t.ex.Parse(block.SignTx(t.keys[i%senders], payloads[i]))
			}
		})
	}
	wg.Wait()
	return txs, errors.Join(errs...)
}

// build executes and appends one block. It calls answered after the fsync.
func (t *testChain) build(txs []*chain.Tx, answered func(error)) (*chain.State, error) {
	b, next, _, err := t.ex.Build(t.st, chain.BuildSpec{Proposer: "node1", Term: 1, NowMs: time.Now().UnixMilli()}, txs)
	if err != nil {
		return nil, err
	}
	if b == nil || len(b.Txs) != len(txs) {
		return nil, errors.New("a transaction was rejected")
	}
	h := b.Header.Height
	hash := b.Hash()
	t.store.Enqueue(blockstore.Batch{
		Append: []*block.Block{b}, Results: []block.Result{{Height: h, Events: next.Events()}},
	}, nil)
	t.store.Enqueue(blockstore.Batch{
		Commit: &blockstore.Commit{Height: h, Hash: hash, CTerm: 1, From: h},
		Signed: []blockstore.Signed{{Height: h, Hash: hash, Signature: block.Sign(t.proc, hash)}}, NoSync: true,
	}, answered)
	t.st = next
	return next, nil
}

// measure fills a store and then reads commands from stdin. A number executes that many transactions, and "end" prints
// the result.
func measure(ctx context.Context, o options, n int) (err error) {
	w, err := newTestChain(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.store.Close(), os.RemoveAll(w.dir)) }()
	r := &result{}
	t := time.Now()
	if err := w.fill(ctx, n, o.cold); err != nil {
		return err
	}
	r.FillSeconds = secondsSince(t)
	out := json.NewEncoder(os.Stdout)
	if err := errors.Join(resetPeak(), out.Encode(sliceResult{})); err != nil {
		return err
	}
	stop, err := profile(o.profile, n)
	if err != nil {
		return err
	}
	e := newMeasurement(w, n)
	if err := errors.Join(e.serve(ctx, o, out), stop(), e.report(r), w.proofs(n, r)); err != nil {
		return err
	}
	return out.Encode(r)
}

// serve executes the commands from stdin.
func (m *measurement) serve(ctx context.Context, o options, out *json.Encoder) error {
	for in := bufio.NewScanner(os.Stdin); in.Scan() && in.Text() != "end"; {
		txs, err := strconv.Atoi(in.Text())
		if err != nil {
			return err
		}
		s, err := m.runSlice(ctx, txs, o.blockTxs)
		if err != nil {
			return err
		}
		if err := out.Encode(s); err != nil {
			return err
		}
	}
	return nil
}

// measurement executes transfers to random accounts.
type measurement struct {
	w        *testChain
	to       func() chain.PublicKey
	txs      int
	disk     int64 // bytes written before the first slice
	reads    int64 // read system calls before the first slice
	parts    blockstore.WriteStats
	started  bool
	inFlight chan struct{} // one token per block that is waiting for its fsync
}

func newMeasurement(w *testChain, n int) *measurement {
	rng := rand.New(rand.NewPCG(1, uint64(n)))
	return &measurement{
		w: w, to: func() chain.PublicKey { return account(rng.Uint64N(uint64(n))) }, inFlight: make(chan struct{}, 4),
	}
}

// runSlice executes txs transactions and measures them.
func (m *measurement) runSlice(ctx context.Context, txs, blockTxs int) (s sliceResult, err error) {
	all, err := m.w.transfers(txs, m.to)
	if err != nil {
		return s, err
	}
	runtime.GC() // so that garbage from signing is not collected during the measurement
	if !m.started {
		m.started = true
		m.parts = m.w.store.WriteStats()
		if m.disk, err = written(); err != nil {
			return s, err
		}
		if m.reads, err = readCalls(); err != nil {
			return s, err
		}
	}
	cpu := cpuSeconds()
	t := time.Now()
	if err := m.execute(ctx, all, blockTxs); err != nil {
		return s, err
	}
	s.Wall = secondsSince(t)
	s.Txs = len(all)
	m.txs += len(all)
	const step = 20 * time.Millisecond
	for before := cpuSeconds(); ; before = cpuSeconds() { // compactions continue for a while
		time.Sleep(step)
		if cpuSeconds()-before < step.Seconds()/20 {
			break
		}
	}
	s.CPU = cpuSeconds() - cpu
	return s, nil
}

func (m *measurement) execute(ctx context.Context, txs []*chain.Tx, blockTxs int) error {
	checkpoints := make(chan *chain.State, 1)
	failed := make(chan error, 1)
	go func() {
		defer close(failed)
		for st := range checkpoints {
			_, err := m.w.store.SaveState(ctx, st.Map(), st.Height(), st.BlockHash())
			if err == nil {
				err = m.w.prune(4)
			}
			if err != nil {
				failed <- err
				return
			}
		}
	}()
	for ; len(txs) > 0; txs = txs[min(blockTxs, len(txs)):] {
		select {
		case m.inFlight <- struct{}{}:
		case err := <-failed:
			return err
		}
		st, err := m.w.build(txs[:min(blockTxs, len(txs))], func(error) { <-m.inFlight })
		if err != nil {
			return err
		}
		if st.Map().Frozen() {
			select {
			case checkpoints <- st: // blocks while two checkpoints are pending, as in a node
			case err := <-failed:
				return err
			}
		}
	}
	close(checkpoints)
	for range cap(m.inFlight) {
		m.inFlight <- struct{}{}
	}
	for range cap(m.inFlight) {
		<-m.inFlight
	}
	return <-failed
}

// report fills in r with the results over all slices.
func (m *measurement) report(r *result) (err error) {
	if r.PeakMB, err = peakMB(); err != nil {
		return err
	}
	disk, err := written()
	if err != nil {
		return err
	}
	reads, err := readCalls()
	if err != nil {
		return err
	}
	r.ReadsPerTx = float64(reads-m.reads) / float64(m.txs)
	u, err := m.w.store.DiskUsage()
	if err != nil {
		return err
	}
	r.StoreMB = float64(u.StoreBytes) / (1 << 20)
	r.CacheMB = float64(m.w.st.Map().CachedBytes()) / (1 << 20)
	r.DiskPerTx = float64(disk-m.disk) / float64(m.txs)
	parts := m.w.store.WriteStats()
	perTx := func(now, before uint64) float64 { return float64(now-before) / float64(m.txs) }
	r.LogPerTx = perTx(parts.Log, m.parts.Log)
	r.MarkPerTx = perTx(parts.Journal, m.parts.Journal)
	r.FlushPerTx = perTx(parts.Flushed, m.parts.Flushed)
	r.CompactPerTx = perTx(parts.Compacted, m.parts.Compacted)
	return nil
}

// proofs creates and verifies proofs of random accounts.
func (t *testChain) proofs(n int, r *result) error {
	const count = 2000
	rng := rand.New(rand.NewPCG(3, uint64(n)))
	m := t.st.Map()
	root := t.st.Map().Root()
	all := make([][][]byte, count)
	keys := make([][]byte, count)
	startedAt := time.Now()
	for i := range all {
		var err error
		keys[i] = chain.AccountKey(account(rng.Uint64N(uint64(n))))
		if all[i], err = m.Prove(keys[i]); err != nil {
			return err
		}
	}
	r.ProveMicros = 1e6 * secondsSince(startedAt) / count
	startedAt = time.Now()
	for i, p := range all {
		if _, ok, err := merkle.VerifyProof(root, keys[i], p); err != nil || !ok {
			return fmt.Errorf("proof %d: %t %w", i, ok, err)
		}
		r.ProofBytes += float64(len(bytes.Join(p, nil))) / count
	}
	r.CheckMicros = 1e6 * secondsSince(startedAt) / count
	return nil
}

// profile starts a CPU profile if name is not empty. stop ends it.
func profile(name string, n int) (stop func() error, err error) {
	if name == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(name + strconv.Itoa(n))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

// written returns the number of bytes that this process has written to disks.
func written() (int64, error) { return procField("/proc/self/io", "write_bytes:") }

// readCalls returns the number of read system calls that this process has made.
func readCalls() (int64, error) { return procField("/proc/self/io", "syscr:") }

// resetPeak restarts the kernel's measurement of this process's peak memory.
func resetPeak() error { return os.WriteFile("/proc/self/clear_refs", []byte("5"), 0) }

func peakMB() (float64, error) {
	kb, err := procField("/proc/self/status", "VmHWM:")
	return float64(kb) / 1024, err
}

func procField(path, name string) (v int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for s := bufio.NewScanner(f); s.Scan(); {
		if rest, ok := strings.CutPrefix(s.Text(), name); ok {
			return strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}
