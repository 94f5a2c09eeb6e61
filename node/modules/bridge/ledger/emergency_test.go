package ledger

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// guarded is a bridge with a delay of an hour, on which wallet 1 has 1000 ETH.
type guarded struct {
	*bridgeTest
	processor, user      evmWallet
	listeners, approvers []evmWallet
	wrong                []string // the expectations that have failed
}

func newGuarded(tb testing.TB) *guarded {
	tb.Helper()
	g := bridgeGenesis()
	Bridges(g)[0].Delay = 3600
	b := &guarded{
		bridgeTest: newBridgeTest(tb, g), processor: newEVMWallet(10), user: newEVMWallet(1),
		listeners: newEVMWallets(20, 3), approvers: newEVMWallets(30, 3),
	}
	b.attest(Event{ID: 1, Kind: KindConfigured, Version: 1}, deposit(2, b.user.pub, ethsig.Address{}, 1000))
	return b
}

// skip makes a block that is so much later.
func (b *guarded) skip(d time.Duration) {
	b.Helper()
	a, _ := b.s.Account(b.user.pub)
	tx, err := b.e.Parse(b.user.send(b, a.Nonce,
		map[string]any{"type": "transfer", "to": b.user.pub, "asset": "ETH", "amount": "1"}))
	if err != nil {
		b.Fatal(err)
	}
	spec := chain.BuildSpec{Proposer: "a", Term: 3, NowMs: b.s.TimeMs() + d.Milliseconds()}
	_, next, _, err := b.e.Build(b.s.State, spec, []*chain.Tx{tx})
	b.s = mustOpen(b, next, err)
}

func (b *guarded) that(name string, ok bool) {
	if !ok {
		b.wrong = append(b.wrong, name)
	}
}

// expect notes if a rejection does not contain want. An empty want means that there is none.
func (b *guarded) expect(name, got, want string) {
	b.that(name+": "+got, strings.Contains(got, want) && (got == "") == (want == ""))
}

func (b *guarded) vote(action EmergencyAction, round uint64, by ...evmWallet) (refused string) {
	for _, w := range by {
		refused += b.try(w, b.bridge().EmergencyVote("test", action, round, w.key))
	}
	return refused
}

func (b *guarded) withdraw() string {
	return b.try(b.user, withdrawal("eth", ethsig.Address{8}, "ETH", 10))
}

func (b *guarded) ordered(action EmergencyAction, round uint64) bool {
	o, err := b.s.EmergencyCall("eth", action, round)
	return err == nil && o != nil
}

func (b *guarded) pauses() {
	const length = 25 * time.Hour
	b.expect("a user votes", b.vote(EmergencyPause, 0, b.user), "not a bridge signer")
	b.expect("a signature of another key",
		b.try(b.processor, b.bridge().EmergencyVote("test", EmergencyPause, 0, b.user.key)), "not the sender's")
	b.expect("single votes", b.vote(EmergencyPause, 0, b.listeners[0], b.approvers[0])+
		b.vote(EmergencyPause, 7, b.listeners[2])+b.withdraw(), "")
	b.that("no signed call without a group", !b.ordered(EmergencyPause, 0))
	b.expect("the same vote", b.vote(EmergencyPause, 0, b.listeners[0]), "nothing new")
	b.expect("a group", b.vote(EmergencyPause, 0, b.listeners[1])+b.withdraw(), "is paused until")
	b.that("a signed call for the round only", b.ordered(EmergencyPause, 0) && !b.ordered(EmergencyPause, 1))
	b.expect("one group resumes", b.vote(EmergencyResume, 1, b.processor)+b.withdraw(), "is paused until")
	b.expect("two groups resume", b.vote(EmergencyResume, 1, b.approvers[:2]...)+b.withdraw(), "")
	b.that("only a signed call to resume", b.ordered(EmergencyResume, 1) && !b.ordered(EmergencyPause, 0))
	b.expect("the same group again", b.vote(EmergencyPause, 2, b.listeners[0]), "cannot pause again")
	b.expect("another group", b.vote(EmergencyPause, 2, b.approvers[:2]...)+b.withdraw(), "is paused until")
	b.expect("old votes to resume", b.vote(EmergencyResume, 1, b.listeners[0])+b.withdraw(), "is paused until")
	b.skip(length)
	b.expect("after the pause", b.withdraw(), "")
	b.expect("the group after its pause", b.vote(EmergencyPause, 3, b.approvers[0]), "cannot pause again")
	b.skip(length)
	b.expect("one member with used votes", b.vote(EmergencyPause, 2, b.approvers[2])+b.withdraw(), "")
	b.expect("a stop", b.vote(EmergencyStop, 0, b.processor)+b.withdraw(), "")
	b.that("a signed call to stop", b.ordered(EmergencyStop, 0))
	b.expect("the group much later", b.vote(EmergencyPause, 2, b.approvers[0])+b.withdraw(), "is paused until")
}

func (b *guarded) delayedKeys() {
	rotate := func(version uint64, processor byte) (refused string) {
		for _, by := range append(b.approvers[:2:2], b.listeners[:2]...) {
			refused += b.try(by, b.rotation(by, version, newEVMWallet(processor), signerSet(2, b.listeners...),
				signerSet(2, b.approvers...)))
		}
		return refused
	}
	has := func(version uint64, processor byte) bool {
		sets := b.s.Sets(b.bridge())
		return b.s.KeysVersion() == version && sets.Processor == newEVMWallet(processor).key.Address()
	}
	ordered := func(processor byte) bool {
		o, err := b.s.ConfigureCall(b.bridge())
		return err == nil && o != nil && o.Sets.Processor == newEVMWallet(processor).key.Address()
	}
	b.expect("new keys", rotate(2, 60), "")
	pending, err := b.s.PendingKeys()
	b.that("they wait", has(1, 10) && err == nil && pending != nil && pending.Keys.Processor == newEVMWallet(60).pub)
	b.that("the contract gets them", ordered(60))
	b.expect("too early", b.try(b.user, ActivateKeysMessage{}), "not due")
	b.expect("more votes for them", rotate(2, 60), "have enough votes")
	b.expect("other keys meanwhile", rotate(2, 61), "take them back first")
	b.expect("the present keys", rotate(2, 10), "")
	b.that("taken back on both chains", has(2, 10) && ordered(10))
	b.skip(time.Hour)
	b.expect("keys that were taken back", b.try(b.user, ActivateKeysMessage{}), "nothing new")
	b.expect("wanted keys", rotate(3, 61), "")
	b.skip(time.Hour)
	b.expect("taken back too late", rotate(3, 10), "are due")
	b.expect("after the delay", b.try(b.user, ActivateKeysMessage{}), "")
	b.that("the keys have changed", has(3, 61))
}

func (b *guarded) fees() {
	m := SetFeeMessage{"eth", "ETH", chain.NewAmount(50), chain.NewAmount(7)}
	b.expect("a user votes", b.try(b.user, m), "not a bridge signer")
	b.expect("a fee above the amount", b.try(b.processor, SetFeeMessage{"eth", "ETH", m.Fee, m.Fee}), "not below")
	b.expect("one group", b.try(b.processor, m)+b.try(b.listeners[0], m)+b.withdraw(), "")
	b.expect("another fee",
		b.try(b.listeners[1], SetFeeMessage{"eth", "ETH", m.MinWithdraw, chain.Amount{}})+b.withdraw(), "")
	b.expect("two groups", b.try(b.listeners[1], m)+b.withdraw(), "below min_withdraw")
	bound := withdrawal("eth", ethsig.Address{8}, "ETH", 50)
	bound.MinReceived = chain.NewAmount(44)
	b.expect("a user who expects the old fee", b.try(b.user, bound), "leaves less than min_received")
	bound.MinReceived = chain.NewAmount(43)
	b.expect("the new fee", b.try(b.user, bound), "")
	payer := ethsig.Address{9}
	events := []Event{b.end(3, 1, true), b.end(4, 3, false)}
	events[0].Payer = payer
	events[1].Payer = payer
	b.attest(events...)
	b.that("the payer has the old and the new fee", balance(b, b.s, chain.EVMAccount(payer), "ETH") == "10")
	b.that("the fee of the open withdrawal stays", balance(b, b.s, feeAccount, "ETH") == "3")
}

func (b *guarded) check(scenario func(*guarded)) {
	scenario(b)
	for _, text := range b.wrong {
		b.Error(text)
	}
}

func TestBridgePause(t *testing.T) { newGuarded(t).check((*guarded).pauses) }

func TestBridgeDelayedKeys(t *testing.T) { newGuarded(t).check((*guarded).delayedKeys) }

func TestBridgeFees(t *testing.T) { newGuarded(t).check((*guarded).fees) }

// The votes of a resume stay in the state. One member must not be able to decide it again, and so drop the votes for
// the next pause.
func TestOldResumePreventsNoPause(t *testing.T) {
	newGuarded(t).check(func(b *guarded) {
		b.expect("a pause and its end", b.vote(EmergencyPause, 0, b.processor)+
			b.vote(EmergencyResume, 1, b.processor, b.listeners[0], b.listeners[1]), "")
		b.expect("a late vote to resume", b.vote(EmergencyPause, 2, b.approvers[0])+
			b.vote(EmergencyResume, 1, b.listeners[2]), "")
		b.expect("the next pause", b.vote(EmergencyPause, 2, b.approvers[1])+b.withdraw(), "is paused until")
	})
}
