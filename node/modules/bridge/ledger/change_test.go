package ledger

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

var gold = Asset{Asset: "GOLD", Token: ethsig.Address{0x60}, MinWithdraw: chain.NewAmount(1)}

// addGold returns a signed message that adds a token.
func addGold(b *bridgeTest) *RotateMessage {
	m := b.change(2)
	m.Bridges[0].Assets = append(m.Bridges[0].Assets, gold)
	return signed(m, twoGroups()...)
}

func mintGold(b *bridgeTest) *block.Tx {
	return newEVMWallet(1).send(b, 0, map[string]any{"type": "mint", "asset": "GOLD", "n": 5})
}

// mintBehindGold adds an asset and tries to mint it in the same block. It returns the error that rejected the mint, or
// nil if it succeeded.
func mintBehindGold(b *bridgeTest) *statemachine.TxError {
	b.Helper()
	first, err := b.e.Parse(b.byProcessor(addGold(b)))
	second, failed := b.e.Parse(mintGold(b))
	if err := errors.Join(err, failed); err != nil {
		b.Fatal(err)
	}
	_, _, results := mustBuild(b, b.e, b.s, first, second)
	if results[0].Err != nil {
		b.Fatal(results[0].Err)
	}
	return results[1].Err
}

// The App cannot mint an asset that is added to a bridge, either before the change or in the same block.
func TestAddedAssetIsBacked(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis(), newMinter())
	if err := mintBehindGold(b); err == nil || err.Message != ErrBridgedAsset.Error() {
		t.Errorf("in the same block: %v", err)
	}
	b.wantRejection("an asset of the App", b.execute(mintGold(b))+b.rotate(addGold(b), twoGroups()...),
		"asset GOLD already exists")
}

// When the contract adds a token, its events wait until the chain has adopted that change. An event that merely cancels
// a pending change, by reinstalling the current keys, does not have to wait.
func TestEventsWaitForTheChange(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	current := b.s.Sets(b.bridge())
	m := addGold(b)
	m.Calls[0].Version = 3
	next := m.Sets(0)
	b.attest(Event{ID: 1, Kind: KindConfigured, Version: 2, Sets: current.Hash()},
		Event{ID: 2, Kind: KindConfigured, Version: 3, Sets: next.Hash()}, deposit(3, feeAccount, gold.Token, 5))
	if n := b.bridge().Events; n != 1 {
		t.Errorf("%d events are executed before the chain has the token", n)
	}
	b.wantRejection("the change", b.rotate(m, twoGroups()...), "")
	if got := balance(t, b.s, feeAccount, "GOLD"); got != "5" {
		t.Errorf("the account has %s", got)
	}
}

func TestRotateRejections(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	for _, by := range twoGroups() {
		b.wantRejection("a member sends it", b.try(by, addGold(b)), "key rotation must be sent by the processor's bridge key")
	}
	approver := newEVMWallet(30)
	b.wantRejection("one approver twice", b.rotate(b.change(2), newEVMWallet(10), approver, approver), "fewer than two")
	b.wantRejection("the present version", b.rotate(b.change(1), twoGroups()...), "already at key version 1")
	dearer := addGold(b)
	dearer.Bridges[0].Assets[0].Fee = chain.NewAmount(9)
	b.wantRejection("a fee that nobody has signed", b.execute(b.byProcessor(dearer)), "fewer than two")
	unsigned := addGold(b)
	unsigned.Bridges = append(unsigned.Bridges, secondBridge())
	unsigned.Calls = append(unsigned.Calls, unsigned.Calls[0])
	b.wantRejection("a bridge that nobody has signed", b.execute(b.byProcessor(unsigned)), "bridge base: fewer than two")
	for _, c := range []struct {
		want string
		edit func(m *RotateMessage)
	}{
		{"quorum 4 is out of range for 3", func(m *RotateMessage) { m.Listeners.Quorum = 4 }},
		{"also appears in listeners", func(m *RotateMessage) { m.Approvers = m.Listeners }},
		{"one call per bridge, but got 0 for 1", func(m *RotateMessage) { m.Calls = m.Calls[:0] }},
		{"must keep", func(m *RotateMessage) { m.Bridges[0].Contract[1]++ }},
		{"must keep", func(m *RotateMessage) { m.Bridges[0].Assets = m.Bridges[0].Assets[:1] }},
		{"must keep", func(m *RotateMessage) { m.Bridges[0].Assets[1].Token[1]++ }},
		{"exceeds the maximum of 2592000", func(m *RotateMessage) { m.Bridges[0].Delay = 1 << 31 }},
	} {
		m := b.change(2)
		c.edit(m)
		b.wantRejection("a bad change", b.rotate(m, twoGroups()...), c.want)
	}
}

func secondBridge() Config {
	return Config{
		Name: "base", ChainID: 8453, Contract: testContract, PayGas: 1, FeeAccount: feeAccount,
		Assets: []Asset{{Asset: "base/ETH", MinWithdraw: chain.NewAmount(1)}},
	}
}

// Whoever pays the gas receives the fee that the withdrawal was charged, and a user can reject a fee increase by
// setting min_received.
func TestBridgeFees(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	if refused, earned := b.raiseFee(); !strings.Contains(refused, "leaves less than min_received") || earned != "10" {
		t.Errorf("the user gets %q, and the payer has %s", refused, earned)
	}
}

// raiseFee completes one withdrawal with a fee of 3, and another with a fee of 7. It returns the rejection that a user
// who expects the old fee gets, and the gas payer's balance.
func (t *bridgeTest) raiseFee() (refused, earned string) {
	t.Helper()
	user, payer := newEVMWallet(1), ethsig.Address{9}
	t.attest(deposit(1, user.pub, ethsig.Address{}, 1000))
	w := withdrawal("eth", ethsig.Address{8}, "ETH", 50)
	t.must(user, w)
	m := t.change(2)
	m.Bridges[0].Assets[0].Fee = chain.NewAmount(7)
	t.wantRejection("the new fee", t.rotate(m, twoGroups()...), "")
	w.MinReceived = chain.NewAmount(43)
	t.must(user, w)
	w.MinReceived = chain.NewAmount(44)
	refused = t.try(user, w)
	events := []Event{t.end(2, 1, true), t.end(3, 2, false)}
	events[0].Payer = payer
	events[1].Payer = payer
	t.attest(events...)
	return refused, balance(t, t.s, chain.EVMAccount(payer), "ETH")
}

func TestResolveRejections(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	user := newEVMWallet(1)
	b.attest(deposit(1, user.pub, ethsig.Address{}, 100))
	b.must(user, withdrawal("eth", ethsig.Address{8}, "ETH", 23))
	drop := ResolveMessage{Bridge: "eth", From: 1}
	b.wantRejection("a user", b.try(user, drop), "not a bridge signer")
	burn := func(x Burn) ResolveMessage { return ResolveMessage{Bridge: "eth", From: 1, Burn: []Burn{x}} }
	amount := chain.NewAmount(90)
	for want, m := range map[string]ResolveMessage{
		"has executed 0 resolutions":            {Bridge: "eth", Resolutions: 1},
		"has not executed event 2":              {Bridge: "eth", From: 2},
		"does not match the chain's history":    {Bridge: "eth", From: 1, History: block.Hash{1}},
		"either an account or a withdrawal":     burn(Burn{Asset: "ETH", Amount: amount}),
		"does not belong to this bridge":        burn(Burn{Account: user.pub, Asset: "native", Amount: amount}),
		"insufficient funds":                    burn(Burn{Account: user.pub, Asset: "ETH", Amount: amount}),
		"withdrawal is not open, or holds less": burn(Burn{Withdrawal: 1, Asset: "ETH", Amount: amount}),
	} {
		refused := ""
		for _, by := range allGroups() {
			refused += b.try(by, m)
		}
		b.wantRejection("a bad vote", refused, want)
	}
	b.must(newEVMWallet(10), drop)
	b.wantRejection("the same vote", b.try(newEVMWallet(10), drop), "nothing new")
	if got := b.bridge(); got.Resolutions != 0 || got.Events != 1 {
		t.Errorf("%+v", got)
	}
}

func TestChangeKeepsTheBridgeIdentity(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis())
	for name, edit := range map[string]func(*Config){
		"name":        func(c *Config) { c.Name = "other" },
		"chain":       func(c *Config) { c.ChainID++ },
		"start":       func(c *Config) { c.Start++ },
		"asset":       func(c *Config) { c.Assets[0].Asset = "OTHER" },
		"fee account": func(c *Config) { c.FeeAccount = processor.pub },
	} {
		m := b.change(2)
		edit(&m.Bridges[0])
		b.wantRejection("another "+name, b.rotate(m, twoGroups()...), "must keep")
	}
	m := b.change(2)
	m.Bridges = append(m.Bridges, secondBridge())
	m.Calls = append(m.Calls, RotateCall{Version: 1})
	m.Bridges[1].FeeAccount = chain.PublicKey{1}
	if m.Check(Bridges(bridgeGenesis())) == nil {
		t.Error("a fee account of small order was accepted")
	}
	m.Bridges[1].FeeAccount = feeAccount
	b.wantRejection("a valid change", b.rotate(m, twoGroups()...), "")
}

// TestPaymentMustMatchItsWithdrawal verifies that a withdrawal is refunded, and earns the payer no fee, if the contract
// has paid something else under its id.
func TestPaymentMustMatchItsWithdrawal(t *testing.T) {
	for name, c := range map[string]struct {
		edit        func(*Event)
		refund, fee string
	}{
		"the same payment":  {func(*Event) {}, "0", "3"},
		"another token":     {func(e *Event) { e.Token = testToken }, "47", "0"},
		"another receiver":  {func(e *Event) { e.To[0]++ }, "47", "0"},
		"another amount":    {func(e *Event) { e.Gross = chain.NewAmount(49) }, "47", "0"},
		"more than ordered": {func(e *Event) { e.Amount = chain.NewAmount(51) }, "47", "0"},
	} {
		b, user := newBridgeTest(t, bridgeGenesis()), newEVMWallet(1)
		b.attest(deposit(1, user.pub, ethsig.Address{}, 50))
		b.must(user, withdrawal("eth", ethsig.Address{8}, "ETH", 50))
		e := b.end(2, 1, true)
		e.Payer = ethsig.Address{9}
		c.edit(&e)
		b.attest(e)
		refund, fee := balance(t, b.s, user.pub, "ETH"), balance(t, b.s, chain.EVMAccount(e.Payer), "ETH")
		if refund != c.refund || fee != c.fee {
			t.Errorf("%s: refund %s and fee %s, want %s and %s", name, refund, fee, c.refund, c.fee)
		}
	}
}

func TestFormerSignersLoseTheirVotes(t *testing.T) {
	b, user := newBridgeTest(t, bridgeGenesis()), newEVMWallet(1)
	listeners, approvers := newEVMWallets(20, 3), newEVMWallets(30, 3)
	b.attest(deposit(1, user.pub, ethsig.Address{}, 50))
	b.must(user, withdrawal("eth", ethsig.Address{8}, "ETH", 50))
	b.wantRejection("approvals", b.approve(approvers[0], 1)+b.approve(approvers[1], 1), "")
	vote := AttestMessage{"eth", []Event{deposit(2, user.pub, ethsig.Address{}, 1)}}
	b.must(listeners[0], vote)
	m := b.rotation(2, newEVMWallet(10), signerSet(2, listeners[1:]...), signerSet(2, approvers[1:]...))
	b.wantRejection("the rotation", b.rotate(m, twoGroups()...), "")

	b.must(listeners[1], vote)
	if votes, err := b.s.Votes("eth", listeners[0].pub); err != nil || len(votes) != 0 {
		t.Errorf("votes of the former listener: %v, %v", votes, err)
	}
	sets := b.s.Sets(b.bridge())
	if n := sets.CountApprovals(b.withdrawal(1)); n != 1 {
		t.Errorf("%d approvals count, want 1", n)
	}
}

// TestUnknownKeysDoNotResumeTheBridge verifies that a bridge stays stopped after a resolution, unless the contract has
// the keys that voted for it.
func TestUnknownKeysDoNotResumeTheBridge(t *testing.T) {
	for _, known := range []bool{true, false} {
		b := newBridgeTest(t, bridgeGenesis())
		configured := Event{ID: 1, Kind: KindConfigured, Version: 1, Sets: [32]byte{9}}
		if sets := b.s.Sets(b.bridge()); known {
			configured.Sets = sets.Hash()
		}
		b.attest(configured)
		for _, by := range allGroups() {
			b.must(by, ResolveMessage{Bridge: "eth"})
		}
		if b.bridge().Stopped() == known {
			t.Errorf("known keys %t: %+v", known, b.bridge().Progress)
		}
	}
}

func TestOnlyMatchingVotesAddUp(t *testing.T) {
	b, listeners := newBridgeTest(t, bridgeGenesis()), newEVMWallets(20, 2)
	vote := func(amount uint64) AttestMessage {
		return AttestMessage{"eth", []Event{deposit(1, feeAccount, ethsig.Address{}, amount)}}
	}
	b.must(listeners[0], vote(1))
	b.must(listeners[0], vote(2))
	b.must(listeners[1], vote(1))
	if b.bridge().Events != 0 {
		t.Fatal("a vote that its listener had replaced was counted")
	}
	b.must(listeners[1], vote(2))

	dissenter, resolution := allGroups()[0], ResolveMessage{Bridge: "eth", From: 1}
	b.must(dissenter, ResolveMessage{Bridge: "eth"})
	for _, by := range allGroups()[1:] {
		b.must(by, resolution)
	}
	if b.bridge().Resolutions != 0 {
		t.Fatal("a vote for another resolution was counted")
	}
	b.must(dissenter, resolution)
	if b.bridge().Resolutions != 1 {
		t.Error("the unanimous resolution did not pass")
	}
}
