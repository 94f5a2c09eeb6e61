package client_test

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// fakeBackend is a fake Backend for a NodeSender. It returns prepared responses and executes nothing.
type fakeBackend struct {
	nonce     uint64 // the account's next nonce
	responses []error
	submitted []uint64 // the nonces of the submitted transactions
}

func (b *fakeBackend) Chain(context.Context) (client.Chain, error) {
	return client.Chain{ID: "test"}, nil
}

func (b *fakeBackend) Account(context.Context, ed25519.PublicKey) (api.Account, error) {
	return api.Account{Nonce: b.nonce}, nil
}

func (b *fakeBackend) Submit(_ context.Context, tx *block.Tx) (api.Receipt, error) {
	var payload struct{ Nonce uint64 }
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		return api.Receipt{}, err
	}
	err := b.responses[len(b.submitted)]
	b.submitted = append(b.submitted, payload.Nonce)
	if refusal, ok := errors.AsType[*api.Error](err); ok && refusal.ExpectedNonce != nil {
		b.nonce = *refusal.ExpectedNonce
	}
	return api.Receipt{Hash: tx.Hash()}, err
}

func TestNodeSender(t *testing.T) {
	rejected, gone := apierror.Rejected("no"), apierror.ReceiptGone()
	unknown := client.ErrUnknownOutcome
	for name, c := range map[string]struct {
		responses []error // what the node returns
		results   []error // what the calls return
		nonces    []uint64
	}{
		"a dead transaction is signed again": {[]error{apierror.BadNonce(3), nil}, []error{nil}, []uint64{0, 3}},
		"each call makes one attempt": {
			[]error{apierror.UnknownOutcome(), context.Canceled, apierror.NoLeader(0), nil},
			[]error{unknown, unknown, client.ErrUnavailable, nil},
			[]uint64{0, 0, 0, 0},
		},
		"nothing is signed again after receipt_gone": {[]error{gone}, []error{unknown}, []uint64{0}},
		"a rejection sends no no-op": {
			[]error{apierror.UnknownOutcome(), rejected}, []error{unknown, client.ErrRejected}, []uint64{0, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := &fakeBackend{responses: c.responses}
			s := client.NewNodeSender(n, key(2))
			for i, want := range c.results {
				if _, err := s.Send(t.Context(), json.RawMessage(`{"type":"x"}`)); !errors.Is(err, want) {
					t.Errorf("call %d: %v, want %v", i, err, want)
				}
			}
			if !slices.Equal(n.submitted, c.nonces) {
				t.Errorf("submitted the nonces %v, want %v", n.submitted, c.nonces)
			}
		})
	}
}

// The same code on two nodes may read the same nonce. Neither may get the receipt of the other's transaction.
func TestNodeSendersSignDifferentTransactions(t *testing.T) {
	var hashes [2]block.Hash
	for i := range hashes {
		s := client.NewNodeSender(&fakeBackend{responses: []error{nil}}, key(2))
		receipt, err := s.Send(t.Context(), json.RawMessage(`{"type":"tick"}`))
		if err != nil {
			t.Fatal(err)
		}
		hashes[i] = receipt.Hash
	}
	if hashes[0] == hashes[1] {
		t.Errorf("both senders signed transaction %s", hashes[0])
	}
}
