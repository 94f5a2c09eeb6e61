package bridge

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// burglar receives what stolen keys pay.
var burglar = ethsig.Address{0xba, 0xd}

// steal has the contract pay with the keys of the processor and the approvers, without the chain.
func (w *world) steal(id, amount uint64) {
	w.Helper()
	o := ledger.SignedPaymentCall{Withdrawal: ledger.Withdrawal{ID: id, To: burglar, Amount: chain.NewAmount(amount)}}
	by := append([]*ethsig.PrivateKey{w.processor}, w.approvers[:quorum]...)
	slices.SortFunc(by[1:], func(a, b *ethsig.PrivateKey) int { return a.Address().Compare(b.Address()) })
	for _, k := range by {
		signature := k.Sign(w.st.WithdrawalDigest(w.bridge(), &o.Withdrawal))
		o.Signatures = append(o.Signatures, signature[:]...)
	}
	w.call(devchain.Key(4), &w.bridge().Contract, 0, contract.Withdraw(&o))
	w.mine()
}

// wantAlarm compares what a watcher and an audit report.
func (w *world) wantAlarm(when string, payments, missing int) {
	w.Helper()
	m := w.watchAs("submitter", devchain.Key(3))
	if m["bridge_unordered_payments"] != float64(payments) || m["bridge_surplus"] != float64(-missing) {
		w.Errorf("%s: %v", when, m)
	}
	if a := w.audit(); len(a.Unordered) != payments || a.Assets[0].Missing != strconv.Itoa(missing) ||
		a.Backed != (payments+missing == 0) {
		w.Errorf("%s: %+v", when, a)
	}
}

// A thief uses the number of an open withdrawal, and the next two numbers.
func TestUnorderedPayment(t *testing.T) {
	w := newLimitedWorld(t)
	fund := testKey(t, 72)
	w.must(w.user, ethWithdrawal(w.user, 50))
	w.steal(1, 50)
	w.steal(2, 20)
	w.steal(3, 0)
	w.wantAlarm("before the chain has the events", 3, 70)
	w.settle(w.approvers...)
	w.wantAlarm("afterwards", 3, 70)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "1000"})
	if end, err := w.st.WithdrawalEnd(testBridge, 1); err != nil || end.Paid || !w.bridge().Stopped() {
		t.Errorf("%+v, %v, %+v", end, err, w.bridge().Divergence)
	}

	m := w.propose(fund)[0]
	w.steal(9, 0)
	w.settle()
	w.decide(m)
	w.depositFor(1, fund, 75)
	if w.settle(); !w.bridge().Stopped() {
		t.Error("the bridge continues after a payment that the voters have not seen")
	}
	w.resolve(fund)
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.submit()
	w.depositFor(0, w.user, 1)
	w.wantAlarm("with a payment and a deposit on their way", 0, 0)
	w.settle()
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "971", fund: "5"})
	w.wantExact()
}

// A fork removes a theft whose loss is covered, and the thief repeats it. Nobody covers it twice.
func TestForkOfACoveredLoss(t *testing.T) {
	w := newLimitedWorld(t)
	before := w.head()
	w.takeAllForALoss()
	w.check(w.external.Reorg(w.head()-before, true))
	w.resolve(w.user)
	w.steal(1, 5)
	w.settle()
	w.resolve(w.user)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "995"})
	w.wantExact()
}

// takeAllForALoss lists the user's 1000 wei for a theft of 5.
func (w *world) takeAllForALoss() {
	w.Helper()
	w.steal(1, 5)
	w.settle()
	m := w.propose(w.user)[0]
	m.Take = ethOf(w.user, 1000)
	w.decide(m)
}

func TestListTakesOnlyTheLoss(t *testing.T) {
	w := newLimitedWorld(t)
	w.takeAllForALoss()
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "995"})
	w.wantExact()
}

// Liars spread more invented deposits over more accounts than one vote can name. The user keeps the real funds.
func TestVotesShareAList(t *testing.T) {
	w := newLimitedWorld(t)
	for range ledger.MaxUndoneEvents / batch {
		b := w.bridge()
		m := ledger.AttestMessage{Bridge: testBridge}
		for i := range uint64(batch) {
			m.Events = append(m.Events, ledger.Event{
				ID: b.Events + 1 + i, Kind: ledger.KindDeposit, Amount: chain.NewAmount(1),
				Account: chain.EVMAccount(ethsig.Address{1, byte(i)}),
			})
		}
		w.must(w.listeners[0], m)
		w.must(w.listeners[1], m)
	}
	w.inventFor(w.user, 7)
	w.resolve(testKey(t, 72))
	if n := w.bridge().Resolutions; n != 3 {
		t.Errorf("%d votes", n)
	}
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "1000"})
	w.wantExact()
}

// A proposal follows transfers, also in a circle. Without the blocks it lists only the credited account.
func TestProposalFollowsTransfers(t *testing.T) {
	w := newLimitedWorld(t)
	thief, helper, fund := testKey(t, 70), testKey(t, 71), testKey(t, 72)
	w.inventFor(thief, 100)
	w.check(errors.Join(w.transfer(thief, helper, 100), w.transfer(helper, thief, 90), w.transfer(thief, w.user, 60)))
	want := slices.Concat(ethOf(thief, 30), ethOf(w.user, 60), ethOf(helper, 10))
	if votes := w.propose(fund); len(votes) != 1 || !slices.Equal(votes[0].Take, want) {
		t.Errorf("%+v", votes)
	}
	clear(w.events)
	votes, err := w.audit().Propose(t.Context(), accounts{w}, accountOf(fund))
	if !errors.Is(err, ErrNotTraced) || !slices.Equal(votes[0].Take, want[:1]) {
		t.Errorf("without blocks: %+v, %v", votes, err)
	}
}

// thiefVotes returns a vote that erases the alarm, and one that undoes real events at the cost of a victim.
func (w *world) thiefVotes(victim *ethsig.PrivateKey) []ledger.ResolveMessage {
	b := w.bridge()
	erase := ledger.ResolveMessage{
		Bridge: testBridge, Resolutions: b.Resolutions, Events: b.Events, History: b.History, Keep: b.Events,
	}
	take := erase
	take.Keep = 1
	take.Take = ethOf(victim, 1)
	return []ledger.ResolveMessage{erase, take}
}

func TestStolenKeysCannotResolve(t *testing.T) {
	for honest := range 3 {
		w := newLimitedWorld(t)
		w.steal(1, 5)
		w.settle()
		for _, m := range w.thiefVotes(w.user) {
			for _, k := range slices.Concat(slices.Delete(w.groupKeys(), honest, honest+1)...) {
				w.must(k, m)
			}
		}
		w.wantAlarm("after the votes of two groups", 1, 5)
		w.resolve(w.user)
		w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "995"})
		w.wantExact()
	}
}

func TestBrokenTokenHidesNoOtherAsset(t *testing.T) {
	w := newLimitedWorld(t)
	w.steal(1, 5)
	call := fmt.Sprintf("%x", contract.BalanceOf(w.bridge().Contract))
	w.withProvider("eth_call", func(params string) any {
		if strings.Contains(params, call) {
			return "0x"
		}
		return nil
	}, func() {
		w.wantAlarm("with a broken token", 1, 5)
		w.settle()
		w.resolve(w.user)
		if a := w.audit(); !a.Backed || !a.Assets[1].Unreadable || w.bridge().Stopped() {
			t.Errorf("%+v", a)
		}
	})
}

// Liars invent a loss, a deposit that covers it, and a deposit for themselves.
func TestProposalIgnoresBurntCredits(t *testing.T) {
	w := newLimitedWorld(t)
	w.takeAllForALoss()
	thief := testKey(t, 70)
	w.lie(ledger.Event{Kind: ledger.KindDone, Withdrawal: 2, Paid: true, Amount: chain.NewAmount(500)})
	w.inventFor(w.user, 500)
	w.inventFor(thief, 500)
	w.resolve(w.user)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "995", thief: ""})
	w.wantExact()

	w.must(w.user, ethWithdrawal(w.user, 1))
	w.steal(2, 500)
	if m := w.watchContract(); m["bridge_foreign_orders"] != 1 {
		t.Errorf("a theft waits under the skipped number: %v", m)
	}
}

// An earlier loss account keeps no invented credit.
func TestProposalClaimsFromAnEarlierLossAccount(t *testing.T) {
	w := newLimitedWorld(t)
	w.takeAllForALoss()
	w.inventFor(w.user, 500)
	w.resolve(testKey(t, 70))
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "995"})
	w.wantExact()
}

// Calls that pay nothing push no theft out of an audit.
func TestAuditListsAllUnorderedPayments(t *testing.T) {
	w := newLimitedWorld(t)
	w.steal(1, 5)
	w.depositFor(0, w.user, 1)
	w.settle()
	early := w.propose(testKey(t, 72))[0]
	for i := range uint64(ledger.MaxListed + 1) {
		w.steal(2+i, 0)
	}
	w.settle()
	w.decide(early)
	if n := len(w.audit().Unordered); n != ledger.MaxListed+2 {
		t.Errorf("%d payments", n)
	}
}

func TestWatcherNeedsNoBackupProvider(t *testing.T) {
	w := newLimitedWorld(t)
	w.changeLink = func(l *Link) { l.Providers = &evm.Config{URLs: []string{w.url, "http://127.0.0.1:1"}} }
	w.steal(1, 5)
	w.wantAlarm("with a dead backup", 1, 5)
}

func TestAlarmNeedsNoProvider(t *testing.T) {
	alarms := watcher{link: &Link{}}
	alarms.unordered.Store(1)
	metrics := map[string]float64{}
	alarms.collect(func(name, _ string, v float64, _ string) { metrics[name] = v })
	if metrics["bridge_unordered_payments"] != 1 {
		t.Error(metrics)
	}
}
