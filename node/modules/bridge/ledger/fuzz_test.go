package ledger

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// FuzzBridgeEntries checks that every state entry that a decoder accepts has exactly one encoding.
func FuzzBridgeEntries(f *testing.F) {
	g := bridgeGenesis()
	a, b := newEVMWallet(1).key.Address(), newEVMWallet(2).key.Address()
	f.Add((&Progress{Events: 7, Funds: []Funds{{Held: chain.NewAmount(300), Returned: 2}}}).encode())
	f.Add(encodeVariants([]eventVariant{
		{deposit(1, chain.PublicKey{1}, a, 5), []ethsig.Address{a}},
		{done(1, 2, true), []ethsig.Address{b}},
	}))
	f.Add(encodeVariants([]eventVariant{{
		Event{ID: 1, Kind: KindConfigured, Version: 3},
		[]ethsig.Address{a, b},
	}}))
	f.Add((&Withdrawal{Asset: "ETH", Amount: chain.NewAmount(5), Approvals: []Approval{{Approver: a}}}).encode())
	f.Add((&Payout{Withdrawal: 1, Event: new(done(1, 2, true)), settled: true}).encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		again := func(kind string, ok bool, encode func() []byte) {
			if ok && !bytes.Equal(encode(), data) {
				t.Errorf("%s: %x is a second form of %x", kind, data, encode())
			}
		}
		p, err := DecodeProgress(data)
		again("progress", err == nil, p.encode)
		r, ok := decodePayout(data)
		again("payout", ok, r.encode)
		v, ok := decodeVariants(1, data)
		again("votes", ok, func() []byte { return encodeVariants(v) })
		w, ok := Bridges(g)[0].decodeWithdrawal(1, data)
		again("withdrawal", ok, func() []byte { return w.encode() })
	})
}

// FuzzBridgeMessage checks that all nodes agree on the result of any message from a listener, and that no message halts
// them.
func FuzzBridgeMessage(f *testing.F) {
	b := newBridgeTest(f, bridgeGenesis())
	user, listener := newEVMWallet(1), newEVMWallet(20)
	b.attest(deposit(1, listener.pub, ethsig.Address{}, 100), deposit(2, user.pub, ethsig.Address{}, 100))
	b.must(user, withdrawal("eth", ethsig.Address{1}, "ETH", 20))
	account, err := b.s.Account(listener.pub)
	if err != nil {
		f.Fatal(err)
	}
	for _, m := range []any{
		withdrawal("eth", ethsig.Address{1}, "ETH", 20),
		AttestMessage{"eth", []Event{
			done(3, 1, false),
			{ID: 4, Kind: KindConfigured, Version: 1},
			deposit(5, user.pub, testToken, 1),
		}},
		ApproveMessage{"eth", []ApprovedWithdrawal{{ID: 1}}},
		addGold(b),
		ResolveMessage{Bridge: "eth", From: 1, Burn: []Burn{{Withdrawal: 1, Asset: "ETH", Amount: chain.NewAmount(1)}}},
	} {
		text, err := json.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if !json.Valid(message) {
			return
		}
		tx, err := b.e.Parse(listener.send(t, account.Nonce, json.RawMessage(slices.Clone(message))))
		if err != nil {
			if _, ok := errors.AsType[*statemachine.TxError](err); !ok {
				t.Errorf("not a TxError: %v", err)
			}
			return
		}
		blk, next, results := mustBuild(t, b.e, b.s, tx)
		if blk == nil {
			if results[0].Err == nil {
				t.Errorf("no reason: %+v", results[0])
			}
			return
		}
		other, err := newExecutor(t, bridgeGenesis()).Apply(b.s.State, blk)
		if err != nil || other.Root() != next.Root() {
			t.Errorf("another node: %v", err)
		}
	})
}

// FuzzGenesis checks that every accepted genesis section starts a chain with its bridges, and survives an encoding
// round trip.
func FuzzGenesis(f *testing.F) {
	file, err := json.Marshal(bridgeGenesis())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(file)
	f.Fuzz(func(t *testing.T, data []byte) {
		g, err := chain.ParseGenesis(data, Module{})
		if err != nil || g.ChainVersion != chain.LedgerVersion || len(g.App) > 0 {
			return
		}
		text, err := json.Marshal(g)
		if err != nil {
			t.Fatal(err)
		}
		back, err := chain.ParseGenesis(text, Module{})
		if err != nil || !reflect.DeepEqual(Bridges(back), Bridges(g)) {
			t.Fatalf("%v in %s", err, text)
		}
		_, s := newChain(t, g)
		if all, err := s.Bridges(); err != nil || len(all) != len(Bridges(g)) {
			t.Errorf("%d bridges, %v", len(all), err)
		}
	})
}
