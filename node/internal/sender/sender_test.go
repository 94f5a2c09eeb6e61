package sender

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// fakeChain answers a Sender and executes nothing.
type fakeChain struct {
	t         *testing.T
	st        *chain.State
	submitted []uint64
	answers   []error
}

func (f *fakeChain) ConsistentState(context.Context) (*chain.State, error) { return f.st, nil }

func (f *fakeChain) Submit(_ context.Context, tx *block.Tx) (api.Receipt, error) {
	var payload struct{ Nonce uint64 }
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		f.t.Error(err)
	}
	err := f.answers[len(f.submitted)]
	f.submitted = append(f.submitted, payload.Nonce)
	return api.Receipt{Hash: tx.Hash()}, err
}

func testKey(n byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
}

// A transaction with an unknown outcome is submitted again before the next one, and one whose nonce was used is signed
// again.
func TestSend(t *testing.T) {
	ex, err := chain.New(&chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey(testKey(1).Public().(ed25519.PublicKey))},
	}, chain.Ledger{})
	if err != nil {
		t.Fatal(err)
	}
	_, st, err := ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeChain{t: t, st: st}
	f.answers = []error{api.BadNonce(0), nil, api.UnknownOutcome(), context.Canceled, nil, nil}
	cfg := Config{
		Key: testKey(2), Chain: client.Chain{ID: "test"}, Node: f,
	}
	s, message := New(cfg), json.RawMessage(`{"type":"x"}`)
	for i, good := range []bool{true, false, false, true} {
		if _, err := s.Send(t.Context(), message); (err == nil) != good {
			t.Errorf("call %d: %v", i, err)
		}
	}
	if fmt.Sprint(f.submitted) != "[0 0 0 0 0 0]" || s.pending != nil {
		t.Errorf("submitted %v, pending %v", f.submitted, s.pending)
	}
	// Nothing is signed again after receipt_gone, neither for a new transaction nor for an earlier one.
	*f = fakeChain{t: t, st: st, answers: []error{api.ReceiptGone(), api.UnknownOutcome(), api.ReceiptGone(), nil}}
	for i, want := range f.answers {
		if _, err := s.Send(t.Context(), message); !errors.Is(err, want) || len(f.submitted) != i+1 {
			t.Fatalf("call %d: %v after %d submissions", i, err, len(f.submitted))
		}
	}
	// The same messages are the same transaction, and its first attempt may still be executed.
	rejected := &api.Error{Status: 422, Code: api.CodeRejected}
	*f = fakeChain{t: t, st: st, answers: []error{rejected, api.UnknownOutcome(), rejected, rejected}}
	for i, want := range []bool{false, false, true} {
		if _, err := s.Send(t.Context(), message); err == nil || errors.Is(err, client.ErrEarlierAttempt) != want {
			t.Errorf("call %d: %v", i, err)
		}
	}
	cfg.Key = nil
	if _, err := New(cfg).Send(t.Context(), message); !errors.Is(err, ErrNoKey) {
		t.Errorf("without a key: %v", err)
	}
}
