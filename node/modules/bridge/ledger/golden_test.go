package ledger

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

var updateBlocks = flag.Bool("update-blocks", false, "write testdata/blocks.txt")

// transcript sends messages, and records each block or rejection.
type transcript struct {
	*bridgeTest
	user                 evmWallet
	listeners, approvers []evmWallet
	lines                []string
	types                map[string]bool // the message types included in blocks
}

func (r *transcript) send(message any, by ...evmWallet) {
	r.Helper()
	var head struct{ Type string }
	if text, err := json.Marshal(message); err != nil || json.Unmarshal(text, &head) != nil {
		r.Fatal(message, err)
	}
	for _, w := range by {
		if refused := r.try(w, message); refused != "" {
			r.note("%s rejected: %s", head.Type, refused)
			continue
		}
		r.types[head.Type] = true
		r.note("%s in block %d %s %s", head.Type, r.s.Height(), r.s.BlockHash(), r.eventTypes())
	}
}

func (r *transcript) note(format string, args ...any) {
	r.lines = append(r.lines, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (r *transcript) events(events ...Event) {
	r.send(AttestMessage{"eth", events}, r.listeners[:2]...)
}

func (r *transcript) install(m *RotateMessage) {
	r.wantRejection("a change", r.rotate(m, twoGroups()...), "")
	r.types[rotateType] = true
	r.note("rotate in block %d %s %s", r.s.Height(), r.s.BlockHash(), r.eventTypes())
}

func (r *transcript) payments() {
	r.send(withdrawal("eth", ethsig.Address{8}, "ETH", 9), r.user)
	r.send(withdrawal("eth", ethsig.Address{8}, "ETH", 5000), r.user)
	r.send(withdrawal("eth", ethsig.Address{8}, "ETH", 100), r.user, r.user)
	r.send(map[string]any{"type": "leave", "asset": "ETH", "n": 50}, r.user)
	r.send(map[string]any{"type": "mint", "asset": "ETH", "n": 50}, r.user)
	for _, by := range append(r.approvers[:2:2], r.user) {
		signature := by.key.Sign(r.s.WithdrawalDigest(r.bridge(), r.withdrawal(1)))
		r.send(ApproveMessage{"eth", []ApprovedWithdrawal{{1, signature}}}, by)
	}
	paid := r.end(3, 1, true)
	paid.Payer = ethsig.Address{9}
	r.send(AttestMessage{"eth", []Event{done(3, 1, false)}}, r.listeners[2])
	r.events(paid, r.end(4, 2, false), deposit(5, r.user.pub, ethsig.Address{0x60}, 7))
}

// divergence runs a resolution that drops a deposit that has already been spent, a payment that the chain did not
// order, and the completion events of two withdrawals.
func (r *transcript) divergence() {
	attacker := newEVMWallet(2)
	r.events(deposit(6, attacker.pub, ethsig.Address{}, 500))
	r.send(withdrawal("eth", ethsig.Address{7}, "ETH", 200), attacker)
	pay := map[string]any{"type": "transfer", "to": r.user.pub, "asset": "ETH", "amount": "100"}
	r.send(pay, attacker)
	r.events(Event{ID: 7, Kind: KindDone, Payout: [32]byte{9}, Paid: true, Amount: chain.NewAmount(8)})
	kept, err := r.s.ProgressAfter("eth", 2)
	if err != nil {
		r.Fatal(err)
	}
	r.send(ResolveMessage{Bridge: "eth", From: 3, History: kept.History, Burn: []Burn{
		{Account: attacker.pub, Asset: "ETH", Amount: chain.NewAmount(200)},
		{Withdrawal: r.bridge().NextWithdrawal - 1, Asset: "ETH", Amount: chain.NewAmount(197)},
		{Account: r.user.pub, Asset: "ETH", Amount: chain.NewAmount(500)},
	}}, allGroups()...)
	sets := r.s.Sets(r.bridge())
	r.events(deposit(3, attacker.pub, ethsig.Address{}, 1000), deposit(4, feeAccount, ethsig.Address{}, 1000),
		Event{ID: 5, Kind: KindConfigured, Version: 1, Sets: sets.Hash()})
}

func (r *transcript) changes() {
	m := addGold(r.bridgeTest)
	m.Bridges[0].Closed = true
	r.events(Event{ID: 6, Kind: KindConfigured, Version: 2}, deposit(7, r.user.pub, gold.Token, 5))
	r.install(m)
	r.send(map[string]any{"type": "mint", "asset": "GOLD", "n": 5}, r.user)
	m = r.change(3)
	m.Bridges = append(m.Bridges, secondBridge())
	m.Calls = append(m.Calls, RotateCall{Version: 1})
	r.install(m)
}

// Existing chains must keep executing exactly as before. Comparing block hashes is enough, because the hash covers the
// state root, which covers the events.
func TestGoldenBlocks(t *testing.T) {
	g := bridgeGenesis()
	app := newMinter()
	app.Handlers = append(app.Handlers, chain.Transfers())
	r := &transcript{
		types: map[string]bool{}, bridgeTest: newBridgeTest(t, g, app), user: newEVMWallet(1),
		listeners: newEVMWallets(20, 3), approvers: newEVMWallets(30, 3),
	}
	file, err := json.Marshal(g)
	if err != nil {
		t.Fatal(err)
	}
	r.note("genesis file %s", file)
	r.note("genesis source %x, block %s", r.e.GenesisSource(), r.s.BlockHash())
	r.events(Event{ID: 1, Kind: KindConfigured, Version: 1}, deposit(2, r.user.pub, ethsig.Address{}, 1000))
	r.payments()
	r.divergence()
	r.changes()
	for _, typ := range []string{withdrawType, attestType, approveType, rotateType, resolveType} {
		if !r.types[typ] {
			t.Errorf("no block has the message %s", typ)
		}
	}
	w := newBridgeModel(t, 1, nil)
	if err := w.run(100); err != nil {
		t.Fatal(err)
	}
	r.note("a random run ends with block %d %s", w.s.Height(), w.s.BlockHash())

	const path = "testdata/blocks.txt"
	if *updateBlocks {
		if err := os.WriteFile(path, []byte(strings.Join(r.lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")
	for i := range min(len(want), len(r.lines)) {
		if r.lines[i] != want[i] {
			t.Fatalf("%s:%d:\n%s\nbut now:\n%s", path, i+1, want[i], r.lines[i])
		}
	}
	if !slices.Equal(r.lines, want) {
		t.Errorf("%d lines, %s has %d", len(r.lines), path, len(want))
	}
}
