package execution

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// flakyApp is the ledger, except that each payment also writes the result of value to the state.
type flakyApp struct {
	chain.Ledger
	value func() string
}

func (a flakyApp) Execute(ctx *chain.Context, m chain.Message) error {
	if err := ctx.Set([]byte("mood"), []byte(a.value())); err != nil {
		return err
	}
	return a.Ledger.Execute(ctx, m)
}

// log is a log that may be read while it is written.
type log struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// TestNondeterministicAppIsReported verifies that if an application depends on randomness or on the current time,
// the log reports the nondeterminism and names the transaction and the key. If the node later becomes the leader, it
// must leave out that transaction but include others.
func TestNondeterministicAppIsReported(t *testing.T) {
	for name, value := range map[string]func() string{
		"chance": func() string { return fmt.Sprint(rand.Uint64()) },
		"clock":  func() string { return fmt.Sprint(time.Now().Unix()) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newChainFixture(t)
			leader := w.executor(w.genesis, flakyApp{value: func() string { return "of the leader" }})
			w.ex = w.executor(w.genesis, flakyApp{value: value})
			w.storeGenesis()
			_, st, err := w.ex.Genesis(nil)
			if err != nil {
				t.Fatal(err)
			}
			bad, good := w.tx(0, 0), w.tx(1, 0)
			b, _, _, err := leader.Build(st, chain.BuildSpec{Proposer: "other", Term: 1}, []*chain.Tx{bad})
			if err != nil {
				t.Fatal(err)
			}
			r, out := newRecorder(), &log{}
			cfg := w.config(r)
			cfg.Logger = zerolog.New(out)
			e := w.engineWith(cfg, st, st)
			done := make(chan struct{})
			go func() { e.diagnoseInBackground(t.Context()); close(done) }()
			if err := e.execute(t.Context(), execRequest{b, 0}); err != nil {
				t.Fatal(err)
			}
			if r.results[b.Hash()] != consensus.ResultMismatch {
				t.Fatalf("result %v", r.results)
			}
			for deadline := time.Now().Add(waitTimeout); e.poison.refuseFunc() == nil; {
				if time.Now().After(deadline) {
					t.Fatalf("the application is not blamed: %s", out)
				}
				time.Sleep(time.Millisecond) //nolint:forbidigo // polls a condition
			}
			for _, part := range []string{"not deterministic", bad.Hash().String(), `the key \"mood\"`} {
				if !strings.Contains(out.String(), part) {
					t.Errorf("the log lacks %s: %s", part, out)
				}
			}

			var proposed *block.Block
			r.propose = func(b *block.Block, _ func(error)) { proposed = b }
			e.Lead(2)
			for _, tx := range []*chain.Tx{bad, good} {
				if err := e.Add(tx, Attempt{Node: "node1"}, 0); err != nil {
					t.Fatal(err)
				}
			}
			on := buildTarget{tip: replication.Ref{Hash: st.BlockHash()}, term: 2}
			for again := true; again && proposed == nil; { // a suspect gets a block of its own
				if again, err = e.buildOn(t.Context(), on, 0, false); err != nil {
					t.Fatal(err)
				}
			}
			if proposed == nil || len(proposed.Txs) != 1 || proposed.Txs[0].Hash() != good.Hash() {
				t.Errorf("this node proposes %+v", proposed)
			}
		})
	}
}

// TestSuspectIsIsolatedBeforePoisoning verifies that a suspect transaction gets a block of its own, and is identified
// as the culprit only if the node cannot reproduce that block either.
func TestSuspectIsIsolatedBeforePoisoning(t *testing.T) {
	w := newChainFixture(t)
	both, other := []*chain.Tx{w.tx(0, 0), w.tx(1, 0)}, []*chain.Tx{w.tx(2, 0)}
	var s poisonSet
	for i, txs := range [][]*chain.Tx{both, both, other} {
		if s.markSuspects(txs) {
			t.Errorf("block %d: a transaction is convicted with others, or by its first block", i)
		}
	}
	if n := s.batchLimit(both); n != 1 || !s.markSuspects(both[:n]) {
		t.Errorf("%d suspects are built together, or the first one is not convicted alone", n)
	}
}
