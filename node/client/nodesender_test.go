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
)

// ownNode is the node around a sender. It gives prepared answers, and executes nothing.
type ownNode struct {
	client.Backend // for DryRun, which is not called

	nonce     uint64 // of the account
	answers   []error
	submitted []uint64 // the nonces
}

func (n *ownNode) Chain(context.Context) (client.Chain, error) { return client.Chain{ID: "test"}, nil }

func (n *ownNode) Account(context.Context, ed25519.PublicKey) (api.Account, error) {
	return api.Account{Nonce: n.nonce}, nil
}

func (n *ownNode) Submit(_ context.Context, tx *block.Tx) (api.Receipt, error) {
	var payload struct{ Nonce uint64 }
	if err := json.Unmarshal(tx.Payload, &payload); err != nil {
		return api.Receipt{}, err
	}
	err := n.answers[len(n.submitted)]
	n.submitted = append(n.submitted, payload.Nonce)
	return api.Receipt{Hash: tx.Hash()}, err
}

func TestNodeSender(t *testing.T) {
	rejected, gone := api.Rejected("no"), api.ReceiptGone()
	unknown := client.ErrUnknownOutcome
	for name, c := range map[string]struct {
		answers []error // of the node
		results []error // of the calls
		nonces  []uint64
	}{
		"a used nonce is replaced": {[]error{api.BadNonce(3), nil}, []error{nil}, []uint64{0, 3}},
		"an unknown outcome is resolved first": {
			[]error{api.UnknownOutcome(), context.Canceled, api.NoLeader(0), nil, nil},
			[]error{unknown, unknown, client.ErrUnavailable, nil},
			[]uint64{0, 0, 0, 0, 0},
		},
		"nothing is signed again after receipt_gone": {
			[]error{gone, api.UnknownOutcome(), gone, nil}, []error{gone, unknown, gone, nil}, []uint64{0, 0, 0, 0},
		},
		"an unanswered attempt is reported": {
			[]error{api.UnknownOutcome(), rejected, rejected},
			[]error{unknown, client.ErrEarlierAttempt},
			[]uint64{0, 0, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := &ownNode{answers: c.answers}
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

// Another node has sent the same message with the next nonce. The sender must not sign that transaction again.
func TestNodeSenderReadsEachNonce(t *testing.T) {
	n := &ownNode{answers: []error{nil, nil}}
	s := client.NewNodeSender(n, key(2))
	for _, n.nonce = range []uint64{0, 2} {
		if _, err := s.Send(t.Context(), json.RawMessage(`{"type":"tick"}`)); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(n.submitted, []uint64{0, 2}) {
		t.Errorf("submitted the nonces %v", n.submitted)
	}
}
