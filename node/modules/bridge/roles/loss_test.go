package roles

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// theftAddress is the address that receives payments signed with stolen keys.
var theftAddress = ethsig.Address{0xba, 0xd}

// steal bypasses the baton chain, and makes the contract pay out using the keys of the processor and the approvers.
func (w *testEnv) steal(id, amount uint64) {
	w.Helper()
	o := ledger.SignedPaymentCall{
		Withdrawal: ledger.Withdrawal{Payout: w.payout(id), To: theftAddress, Amount: chain.NewAmount(amount)},
	}
	digest := w.st.WithdrawalDigest(w.bridge(), &o.Withdrawal)
	o.Signatures = append(sign(digest, w.processor), sign(digest, w.approvers[:quorum]...)...)
	w.call(devchain.Key(4), &w.bridge().Contract, 0, contract.EncodeWithdraw(&o))
	w.mine()
}

// wantAlarm checks that both a watcher and an audit report the given missing amount.
func (w *testEnv) wantAlarm(when string, missing int) {
	w.Helper()
	if surplus, known := w.watchContract()["bridge_surplus"]; !known || surplus != float64(-missing) {
		w.Errorf("%s: the surplus is %v", when, surplus)
	}
	if a := w.audit(); a.Assets[0].Surplus != strconv.Itoa(-missing) || *a.Backed != (missing == 0) {
		w.Errorf("%s: %+v", when, a)
	}
}

// An attacker with stolen keys makes payments under the ID of an open withdrawal and under two unused IDs. The loss
// is reported, the withdrawal is refunded, and the bridge resumes once the shortfall is covered.
func TestUnorderedPayment(t *testing.T) {
	w := newLimitedEnv(t)
	fund := testKey(t, 72)
	w.must(w.user, ethWithdrawal(w.user, 50))
	w.steal(1, 50)
	w.steal(2, 20)
	w.steal(3, 0)
	w.wantAlarm("before the chain has the events", 70)
	w.settle(w.approvers...)
	w.wantAlarm("afterwards", 70)
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "1000"})
	if end, err := w.st.WithdrawalResult(testBridge, 1); err != nil || end.Outcome != ledger.OutcomeConflict ||
		!w.bridge().Stopped() {
		t.Errorf("%+v, %v, %+v", end, err, w.bridge().Progress)
	}

	w.depositFor(1, fund, 75)
	w.listen()
	w.resolve(ethOf(fund, 75))
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.submit()
	w.depositFor(0, w.user, 1)
	w.wantAlarm("with a payment and a deposit on their way", 0)
	w.settle()
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "971", fund: "5"})
	w.wantExact()
}

// A reorg removes a theft whose loss has already been covered, and the attacker repeats the theft. The loss must not be
// covered twice.
func TestForkOfACoveredLoss(t *testing.T) {
	w := newLimitedEnv(t)
	before := w.head()
	w.burnAllForALoss()
	w.external.Reorg(w.head()-before, true)
	w.resolve()
	w.steal(1, 5)
	w.settle()
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "995"})
	w.wantExact()
}

// burnAllForALoss steals 5 wei, and then passes a resolution that asks to burn the user's whole balance of 1000 wei.
func (w *testEnv) burnAllForALoss() {
	w.Helper()
	w.steal(1, 5)
	w.settle()
	w.resolve(ethOf(w.user, 1000))
}

func TestListBurnsOnlyTheShortfall(t *testing.T) {
	w := newLimitedEnv(t)
	w.burnAllForALoss()
	w.resolve(ethOf(w.user, 995))
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "995"})
	w.wantExact()
}

func TestBrokenTokenHidesNoOtherAsset(t *testing.T) {
	w := newLimitedEnv(t)
	w.steal(1, 5)
	call := fmt.Sprintf("%x", contract.EncodeBalanceOf(w.bridge().Contract))
	w.withProvider("eth_call", func(params string) any {
		if strings.Contains(params, call) {
			return "0x"
		}
		return nil
	}, func() { w.wantAlarm("with a broken token", 5) })
}

func TestWatcherNeedsNoBackupProvider(t *testing.T) {
	w := newLimitedEnv(t)
	w.changeLink = func(l *Link) { l.Providers = &evm.Config{URLs: []string{w.url, "http://127.0.0.1:1"}} }
	w.steal(1, 5)
	w.wantAlarm("with a dead backup", 5)
}

// An unreadable token is not a theft, and does not hide the theft of another asset.
func TestAuditWithAnUnreadableToken(t *testing.T) {
	w := newLimitedEnv(t)
	b, err := toAPIBridge(w.st, w.bridge())
	w.check(err)
	b.Assets[1].Token, b.Assets[1].Supply = devchain.Refuser.String(), "7"
	audit := func() *Audit {
		a, err := new(eventBacklog).audit(t.Context(), &b, w.client(nil), func(block.Hash) (api.Withdrawal, error) {
			return api.Withdrawal{}, nil
		})
		w.check(err)
		return a
	}
	if a := audit(); a.Backed != nil || a.Err() == nil || errors.Is(a.Err(), ErrShortfall) || a.Assets[0].Surplus != "0" {
		t.Errorf("%+v, %v, want an unknown result", a, a.Err())
	}
	w.steal(1, 5)
	if a := audit(); a.Backed == nil || *a.Backed || !errors.Is(a.Err(), ErrShortfall) {
		t.Errorf("%+v, %v, want a shortfall", a, a.Err())
	}
}

// TestAuditMatchesPayments verifies that an audit deducts a pending payment only if the chain has ordered exactly that
// payment, and only if the contract's events extend the chain's history.
func TestAuditMatchesPayments(t *testing.T) {
	w := newLimitedEnv(t)
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.submit()
	b, err := toAPIBridge(w.st, w.bridge())
	w.check(err)
	open, err := w.st.Withdrawal(testBridge, 1)
	w.check(err)
	audit := func(change func(*api.Withdrawal)) (*Audit, error) {
		return new(eventBacklog).audit(t.Context(), &b, w.client(nil), func(block.Hash) (api.Withdrawal, error) {
			ordered := toAPIWithdrawal(open)
			change(&ordered)
			return ordered, nil
		})
	}
	for name, change := range map[string]func(*api.Withdrawal){
		"nothing":  func(*api.Withdrawal) {},
		"asset":    func(x *api.Withdrawal) { x.Asset = "TOK" },
		"receiver": func(x *api.Withdrawal) { x.To = b.Contract },
		"amount":   func(x *api.Withdrawal) { x.Amount = "31" },
		"block":    func(x *api.Withdrawal) { *x = api.Withdrawal{State: api.WithdrawalPaid, ExternalBlock: b.Start} },
	} {
		if a, err := audit(change); err != nil || *a.Backed != (name == "nothing") {
			t.Errorf("%s differs: %+v, %v", name, a, err)
		}
	}
	b.History[0]++
	if _, err := audit(func(*api.Withdrawal) {}); !errors.Is(err, errDiverged) {
		t.Errorf("another history: %v", err)
	}
}

// A payment from a lost block is still held when its transaction is replayed. The contract pays it once, and the chain
// reports it under the same payout ID before and after the rollback.
func TestHeldPaymentFromALostBlock(t *testing.T) {
	w, to := newLimitedEnv(t), ethsig.Address{1}
	backup := w.st
	w.withdraw(to, "ETH", 500)
	payout := w.payout(1)
	w.submit()
	w.st = backup
	w.withdraw(to, "ETH", 500)
	w.submit()
	w.external.AdvanceTime(time.Hour)
	w.settle(w.approvers...)
	wantPayout := func(state api.WithdrawalState) {
		t.Helper()
		got, err := (&reader{node: w}).Payout(t.Context(), testBridge, payout, true)
		if err != nil || got.State != state || got.Amount != "500" || w.held(ethsig.Address{}, to) != "500" {
			t.Errorf("got %+v, %v, want one payment that is %s", got, err, state)
		}
	}
	wantPayout(api.WithdrawalPaid)

	w.st = backup
	w.settle()
	wantPayout(api.WithdrawalUnmatched)
	w.wantAlarm("after a second rollback", 500)
	w.withdraw(to, "ETH", 500)
	wantPayout(api.WithdrawalPaid)
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "500"})
	w.wantExact()
}
