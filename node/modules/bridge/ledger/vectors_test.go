package ledger

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"flag"
	"os"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

var update = flag.Bool("update", false, "rewrite testdata")

type hexBytes []byte

func (b hexBytes) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, b), nil }

// TestBridgeVectors compares hashes and signatures with testdata/bridge.json. Deployed contracts must accept them, so
// they must never change. The contract's address is the address created by the first transaction of the key whose 32
// bytes are all 1.
func TestBridgeVectors(t *testing.T) {
	g := bridgeGenesis()
	deployer := newEVMWallet(1).key.Address()
	created := ethsig.Keccak256([]byte{0xd6, 0x94}, deployer[:], []byte{0x80}) // RLP of the address and nonce 0
	Bridges(g)[0].Contract = ethsig.Address(created[12:])
	b := newBridgeTest(t, g)
	sets, _ := GenesisSets(g, "eth")

	user := newEVMWallet(2)
	events := []Event{
		{ID: 1, At: 1, Kind: KindConfigured, Version: 1, Sets: sets.Hash()},
		deposit(2, user.pub, ethsig.Address{}, 1_000_000),
		deposit(3, newWallet(0).pub, testToken, 7), done(4, 1, true), done(5, 2, false),
	}
	events[3].Payer, events[4].Payer = deployer, deployer
	events[3].To = ethsig.Address{0xaa, 0xbb}
	events[3].Amount = chain.NewAmount(500_000)
	events[4].To = ethsig.Address{0: 0xee, 19: 1} // refuses Ether
	events[4].Amount = chain.NewAmount(1)
	b.attest(events[:3]...)
	b.must(user, withdrawal("eth", ethsig.Address{0xaa, 0xbb}, "ETH", 500_003))
	events[3].Payout = b.withdrawal(1).Payout
	events[3].Gross = b.withdrawal(1).Gross
	var history [32]byte
	var histories []hexBytes
	for i := range events {
		history = events[i].ExtendHash(history)
		histories = append(histories, bytes.Clone(history[:]))
	}
	for _, a := range newEVMWallets(30, 2) {
		if refused := b.approve(a, 1); refused != "" {
			t.Fatal(refused)
		}
	}
	order, ready := b.s.PaymentCall(b.bridge(), b.withdrawal(1), newEVMWallet(10).key)
	if !ready {
		t.Fatal("the payment is not ready")
	}
	payment := b.s.WithdrawalDigest(b.bridge(), b.withdrawal(1))
	signers := twoGroups()
	slices.SortFunc(signers, func(a, b evmWallet) int { return a.pub.Compare(b.pub) })
	m := signed(b.rotation(2, newEVMWallet(11), signerSet(1, newEVMWallets(40, 2)...),
		signerSet(2, newEVMWallets(50, 2)...)), signers...)
	rotate := m.Digest("test", 0)
	configure := SignedConfigureCall{Sets: m.Sets(0)}
	for _, s := range m.Calls[0].Signatures {
		configure.Signatures = append(configure.Signatures, s[:]...)
	}
	setsHash, nextHash := sets.Hash(), configure.Sets.Hash()
	got, err := json.MarshalIndent(map[string]any{
		"baton_chain": "test", "external_chain": 1337, "deployer": deployer, "contract": Bridges(g)[0].Contract,
		"sets":    map[string]any{"fields": sets, "abi": hexBytes(sets.EncodeABI()), "hash": hexBytes(setsHash[:])},
		"events":  events,
		"history": histories,
		"payment": map[string]any{
			"id": order.Payout, "token": order.Token, "to": order.To, "amount": order.Amount, "gross": order.Gross,
			"digest": hexBytes(payment[:]), "signatures": hexBytes(order.Signatures),
		},
		"configure": map[string]any{
			"version": m.Calls[0].Version, "sets": configure.Sets, "hash": hexBytes(nextHash[:]),
			"digest":     hexBytes(rotate[:]),
			"signatures": hexBytes(configure.Signatures),
		},
	}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	const path = "testdata/bridge.json"
	if *update {
		if err := os.MkdirAll("testdata", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, append(got, '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got)+"\n" != string(want) {
		t.Errorf("differs from %s; got:\n%s", path, got)
	}
}
