package bridge

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// burgleWithRetiredApprovers has a thief use approver keys that the contract has replaced. The resolution undoes that
// replacement too, so the newest keys in the chain's history are the thief's.
func (w *world) burgleWithRetiredApprovers() (thief *ethsig.PrivateKey) {
	w.Helper()
	retired, keep := w.approvers, w.bridge().Events
	fresh := []*ethsig.PrivateKey{testKey(w.T, 60), testKey(w.T, 61)}
	w.rotate(fresh...)
	w.submit()
	w.approvers = fresh
	w.passDelay()
	w.settle(w.approvers...)

	w.rotate(retired...)
	w.passDelay()
	thief, m := w.prepareBurglary()
	m.Keep = keep
	for _, k := range slices.Concat(retired[:quorum], w.listeners[:quorum], []*ethsig.PrivateKey{w.processor}) {
		w.must(k, m)
	}
	w.rotate(w.approvers...)
	w.passDelay()
	for _, k := range w.listeners[:quorum] {
		w.try(w.role("listener", k))
	}
	return thief
}

func TestRetiredApproversCannotResolve(t *testing.T) {
	w := newLimitedWorld(t)
	if got := w.loot(w.burgleWithRetiredApprovers()); got != "0" || !w.bridge().Stopped() {
		t.Errorf("the thief has %s, %+v", got, w.bridge().Divergence)
	}
}

// cutOff is a node to which the processors send nothing.
type cutOff struct{ *world }

func (cutOff) Ready() error { return errors.New("no leader") }

// cutOffApprover returns the roles of an approver that work without the processors.
func (w *world) cutOffApprover() (disputes, watches *loop) {
	w.Helper()
	cfg := w.roles("approver", w.approvers[0]).cfg
	cfg.Chain = cutOff{w}
	cfg.Links[0].Poll = 0
	awake := slices.DeleteFunc(New(cfg).loops, (*loop).rests)
	if len(awake) != 2 {
		w.Fatalf("%d roles work", len(awake))
	}
	return awake[0], awake[1]
}

func TestWatcherNeedsNoProcessors(t *testing.T) {
	w := newLimitedWorld(t)
	w.rotateDirectly(testKey(t, 60), testKey(t, 61))
	_, l := w.cutOffApprover()
	alarms := l.step.(*watcher)
	if w.try(l); alarms.guard.Load().KeysAt == 0 || alarms.foreign.Load() != 1 {
		t.Errorf("%d foreign calls, %+v", alarms.foreign.Load(), alarms.guard.Load())
	}
	w.external.Skip(2 * time.Hour)
	w.mine()
	w.rotateDirectly(testKey(t, 60), testKey(t, 61))
	if w.try(l); !alarms.keysDiffer.Load() {
		t.Error("no alarm for the installed keys")
	}
}

// An invented event and silent processors do not hide a theft.
func TestDivergenceNeedsNoProcessors(t *testing.T) {
	w := newLimitedWorld(t)
	disputes, watches := w.cutOffApprover()
	w.try(watches)
	w.inventFor(w.user, 1)
	w.steal(1, 50)
	sent := w.submitted
	if err := w.step(disputes); !errors.Is(err, ErrDiverged) || w.submitted != sent {
		t.Errorf("%v after %d messages", err, w.submitted-sent)
	}
	if w.try(watches); watches.step.(*watcher).surplus.Load() != nil {
		t.Error("the watcher reports a stale surplus")
	}
}

// Hacked processors show two chains, in which the same funds leave under different numbers. The contract pays both only
// if some approver signs on both: one that is hacked too, or restored in between.
func TestTwoChainsOfHackedProcessors(t *testing.T) {
	for want, second := range map[string][]int{"40": {2}, "80": {0, 2}} {
		w := newLimitedWorld(t)
		thief := testKey(t, 70)
		w.check(w.transfer(w.user, thief, 41))
		order := func(id uint64, by ...int) []byte {
			for _, i := range by {
				w.try(w.role("approver", w.approvers[i]))
			}
			open, err := w.st.Withdrawal(testBridge, id)
			w.check(err)
			if o, ok := w.st.PaymentCall(w.bridge(), open, w.processor); ok {
				return contract.Withdraw(o)
			}
			return nil
		}
		fork := w.st
		w.must(thief, ethWithdrawal(thief, 40))
		first := order(1, 0, 1)
		w.st = fork
		w.must(thief, ethWithdrawal(thief, 1))
		w.must(thief, ethWithdrawal(thief, 40))
		if data := order(2, second...); data != nil {
			w.call(devchain.Key(1), &w.bridge().Contract, 0, data)
		}
		w.call(devchain.Key(1), &w.bridge().Contract, 0, first)
		w.mine()
		if got := w.held(ethsig.Address{}, thief.Address()); got != want {
			t.Errorf("approvers %v on the second chain: the thief has %s", second, got)
		}
	}
}

// A further bridge without a name is not checked as a bridge, so the state must not get it.
func TestNamelessBridgeIsRejected(t *testing.T) {
	for _, asset := range []string{"A", strings.Repeat("A", 600)} {
		w := newLimitedWorld(t)
		c := &ledger.Change{Delay: 60}
		c.New.FeeAccount = chain.PublicKey{5}
		c.New.Assets = []ledger.Asset{{Asset: asset, MinWithdraw: chain.NewAmount(1)}}
		if err := w.change(c); err == nil || !strings.Contains(err.Error(), "new has no name") {
			t.Errorf("an asset of %d characters: %v", len(asset), err)
		}
	}
}
