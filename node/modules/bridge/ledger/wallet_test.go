package ledger

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// BenchmarkSignatures compares the cost for a leader of parsing a transaction from an Ethereum wallet with that of an
// Ed25519 transaction.
func BenchmarkSignatures(b *testing.B) {
	w := newEVMWallet(1)
	for name, raw := range map[string]*block.Tx{
		"ed25519": newWallet(0).send(0, transferJSON(w.pub, "1")),
		"wallet":  w.send(b, 0, json.RawMessage(transferJSON(feeAccount, "1"))),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				e := newExecutor(b, bridgeGenesis()) // starts with an empty signature cache
				b.StartTimer()
				if _, err := e.Parse(raw); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestWalletIsAKeyLikeOthers(t *testing.T) {
	ann, second := newWallet(0), newEVMWallet(1)
	b := newBridgeTest(t, bridgeGenesis())
	add := fmt.Sprintf(`{"type":"add_key","public_key":"%s","threshold":2}`, second.pub)
	if refused := b.execute(ann.send(0, add)); refused != "" {
		t.Fatal(refused)
	}
	tx := ann.send(1, transferJSON(feeAccount, "1"))
	cosigned := func(s block.Signature) *block.Tx {
		return &block.Tx{
			Payload: tx.Payload, Signature: tx.Signature,
			Signatures: []block.KeySignature{{PublicKey: block.Key(second.pub), Signature: s}},
		}
	}
	if b.execute(cosigned(tx.Signature)) == "" {
		t.Fatal("executed without the wallet's signature")
	}
	if refused := b.execute(cosigned(second.key.SignText(block.TxSignedBytes(tx.Payload)))); refused != "" {
		t.Error(refused)
	}
}

// A transaction from an Ethereum wallet has exactly one valid signature.
func TestWalletSignature(t *testing.T) {
	g := bridgeGenesis()
	w := newEVMWallet(1)
	g.Balances[w.pub] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(10)}
	b := newBridgeTest(t, g)
	raw := w.send(t, 0, json.RawMessage(transferJSON(feeAccount, "4")))
	for i := range len(raw.Signature) * 8 {
		other := block.Tx{Payload: raw.Payload, Signature: raw.Signature}
		other.Signature[i/8] ^= 1 << (i % 8)
		if _, err := b.e.Parse(&other); err == nil {
			t.Fatalf("valid with another bit %d", i)
		}
	}
	b.must(w, json.RawMessage(transferJSON(feeAccount, "4")))
	if got := balance(t, b.s, feeAccount, chain.NativeAsset); got != "4" {
		t.Error(got)
	}
	// Ed25519 accounts work as before.
	pay := newWallet(0).send(0, transferJSON(w.pub, "1"))
	if refused := b.execute(pay); refused != "" || balance(t, b.s, w.pub, chain.NativeAsset) != "7" {
		t.Errorf("not paid: %q", refused)
	}
}

// On a chain with bridges, listeners and approvers confirm upgrades with their Ethereum wallets.
func TestWalletConfirmsAnUpgrade(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	propose, err := json.Marshal(statemachine.UpgradeMessage{Type: statemachine.ProposeUpgrade, Version: "next"})
	if refused := b.execute(processor.send(0, string(propose))); err != nil || refused != "" {
		t.Fatal(err, refused)
	}
	confirm := statemachine.UpgradeMessage{Type: statemachine.ConfirmUpgrade, Version: "next", ProposedAt: b.s.Height()}
	b.must(newEVMWallet(20), confirm)
	if got, want := b.s.ProposalProblem(), "confirmed by 1 of 2 listeners and 0 of 2 approvers"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	b.must(newEVMWallet(21), confirm)
	if got := b.s.ProposalProblem(); got != "" {
		t.Error(got)
	}
}

// The keys of a voter's account cannot be changed. Otherwise an attacker with a copy of the key could lock its owner
// out of the vote to replace it.
func TestVotersKeepTheirKeys(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	m := map[string]any{"type": "add_key", "public_key": newEVMWallet(2).pub}
	for i, voter := range []evmWallet{newEVMWallet(10), newEVMWallet(20), newEVMWallet(30)} {
		b.attest(deposit(uint64(i+1), voter.pub, ethsig.Address{}, 1))
		if refused := b.try(voter, m); !strings.Contains(refused, "has a role") {
			t.Errorf("%s: %q", voter.pub, refused)
		}
	}
}

// TestWalletDoesNotVouchForItsCosigner verifies that a valid wallet signature does not put a transaction with a forged
// Ed25519 signature into the signature cache.
func TestWalletDoesNotVouchForItsCosigner(t *testing.T) {
	e := newExecutor(t, bridgeGenesis())
	for _, by := range []wallet{processor, newWallet(1)} {
		tx := newEVMWallet(1).send(t, 0, map[string]any{"type": "noop"})
		signature := block.SignTx(by.key, tx.Payload).Signature
		tx.Signatures = []block.KeySignature{{PublicKey: block.Key(processor.pub), Signature: signature}}
		for attempt := range 2 {
			if _, err := e.Parse(tx); (err == nil) != (by.pub == processor.pub) {
				t.Errorf("cosigned by %s, attempt %d: %v", by.pub, attempt, err)
			}
		}
	}
}
