package roles

import (
	"errors"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// resolveWithRetiredApprovers is like resolveFraudulently, but the attacker votes with approver keys that the contract
// has already replaced. The resolution also drops the event for that replacement, so the latest keys in the chain's
// event history are the attacker's.
func (w *testEnv) resolveWithRetiredApprovers() (attacker *ethkey.PrivateKey) {
	w.Helper()
	retired, before := w.approvers, w.bridge()
	w.approvers = []*ethkey.PrivateKey{testKey(w.T, 60), testKey(w.T, 61)}
	w.install(w.withApprovers(w.approvers...))
	w.settle()

	w.tellChain(w.withApprovers(retired...))
	attacker, m := w.prepareFraudulentVote()
	m.From = before.Events + 1
	m.History = before.History
	for _, k := range slices.Concat(retired[:quorum], w.listeners[:quorum], []*ethkey.PrivateKey{w.processor}) {
		w.must(k, m)
	}
	w.tellChain(w.withApprovers(w.approvers...))
	events, err := w.client(nil).Events(w.Context(), before.Events, before.Start, maxBatchSize)
	w.check(err)
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: events})
	}
	return attacker
}

func TestRetiredApproversCannotResolve(t *testing.T) {
	w := newLimitedEnv(t)
	if got := w.cashOut(w.resolveWithRetiredApprovers()); got != "0" || !w.bridge().Stopped() {
		t.Errorf("the thief has %s, %+v", got, w.bridge().Progress)
	}
}

// isolatedNode is a node that receives nothing from the processors.
type isolatedNode struct{ *testEnv }

func (isolatedNode) Ready() error { return errors.New("no leader") }

// isolateApprover returns the only loop that keeps running on an approver that is cut off from the processors: the
// watcher.
func (w *testEnv) isolateApprover() *roleLoop {
	w.Helper()
	cfg := w.roles("approver", w.approvers[0]).cfg
	cfg.Chain = isolatedNode{w}
	cfg.Links[0].Poll = 0
	awake := slices.DeleteFunc(New(cfg).loops, (*roleLoop).shouldIdle)
	if len(awake) != 1 {
		w.Fatalf("%d roles work", len(awake))
	}
	return awake[0]
}

func TestWatcherNeedsNoProcessors(t *testing.T) {
	w := newLimitedEnv(t)
	w.configure(w.withApprovers(testKey(t, 60), testKey(t, 61)), w.twoGroups()...)
	w.steal(1, 50)
	l := w.isolateApprover()
	if err := w.step(l); !errors.Is(err, ErrShortfall) || l.step.(*watcher).guard.Load().KeysAt == 0 {
		t.Errorf("%v, %+v", err, l.step.(*watcher).guard.Load())
	}
}

// An attacker cannot hide a theft by fabricating an event and cutting the watcher off from the processors.
func TestDivergenceNeedsNoProcessors(t *testing.T) {
	w := newLimitedEnv(t)
	watches := w.isolateApprover()
	w.try(watches)
	w.inventFor(w.user, 1)
	w.steal(1, 50)
	if err := w.step(watches); !errors.Is(err, errDiverged) {
		t.Error(err)
	}
	if watches.step.(*watcher).audit.Load() != nil {
		t.Error("the watcher reports a stale surplus")
	}
}

// Compromised processors present two forks, in which the same funds are withdrawn under different IDs. The contract
// pays both withdrawals only if some approver signs on both forks, which requires that it is compromised too, or was
// restored in between.
func TestTwoChainsOfHackedProcessors(t *testing.T) {
	for want, second := range map[string][]int{"40": {2}, "80": {0, 2}} {
		w := newLimitedEnv(t)
		attacker := testKey(t, 70)
		w.check(w.transfer(w.user, attacker, 41))
		order := func(id uint64, by ...int) []byte {
			for _, i := range by {
				w.try(w.role("approver", w.approvers[i]))
			}
			open, err := w.st.Withdrawal(testBridge, id)
			w.check(err)
			if o, ok := w.st.PaymentCall(w.bridge(), open, w.processor); ok {
				return contract.EncodeWithdraw(o)
			}
			return nil
		}
		fork := w.st
		w.must(attacker, ethWithdrawal(attacker, 40))
		first := order(1, 0, 1)
		w.st = fork
		w.must(attacker, ethWithdrawal(attacker, 1))
		w.must(attacker, ethWithdrawal(attacker, 40))
		if data := order(2, second...); data != nil {
			w.call(devchain.Key(1), &w.bridge().Contract, 0, data)
		}
		w.call(devchain.Key(1), &w.bridge().Contract, 0, first)
		w.mine()
		if got := w.held(ethsig.Address{}, attacker.Address()); got != want {
			t.Errorf("approvers %v on the second chain: the thief has %s", second, got)
		}
	}
}
