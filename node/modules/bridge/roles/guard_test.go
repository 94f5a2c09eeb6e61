package roles

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// newLimitedEnv returns a testEnv in which the user holds 1000 units of ETH, and the contract pays at most 100 per hour
// without a delay.
func newLimitedEnv(t *testing.T) *testEnv {
	t.Helper()
	w := newEnvWith(t, func(g *chain.Genesis) {
		ledger.Bridges(g)[0].Delay = 3600
		ledger.Bridges(g)[0].Assets[0].Limit = chain.NewAmount(100)
	})
	w.deposit(ethsig.Address{}, 1000)
	w.settle(w.approvers...)
	return w
}

// submit makes a quorum of approvers sign the open withdrawals, and a submitter send every payment that it can.
func (w *testEnv) submit() {
	w.Helper()
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	for range 3 {
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
	}
}

// watchContract runs one step of a new watcher, and returns its metrics for ETH and for the contract.
func (w *testEnv) watchContract() map[string]float64 {
	w.Helper()
	l := w.roles("submitter", devchain.Key(3)).loops[1]
	if err := w.step(l); !errors.Is(err, ErrShortfall) {
		w.check(err)
	}
	metrics := map[string]float64{}
	l.step.(*watcher).collectMetrics(func(name, _ string, v float64, _ string, labels ...string) {
		if !slices.Contains(labels, "TOK") {
			metrics[name] = v
		}
	})
	return metrics
}

// guard sends an emergency action to the contract, signed with keys.
func (w *testEnv) guard(action ledger.EmergencyAction, keys ...*ethkey.PrivateKey) {
	w.Helper()
	g := w.guardState()
	b := w.bridge()
	signatures := sign(b.Domain(testChain).GuardDigest(action, g.Round(action)), keys...)
	w.call(devchain.Key(0), &b.Contract, 0, contract.EncodeGuard(action, signatures))
	w.mine()
}

func TestLargePaymentsWait(t *testing.T) {
	w := newLimitedEnv(t)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 500)
	w.withdraw(to, "ETH", 30)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "30" || w.watchContract()["bridge_held_seconds"] == 0 {
		t.Fatalf("the receiver has %s, metrics %v", held, w.watchContract())
	}
	w.guard(ledger.EmergencyStop, w.processor)
	w.settle(w.approvers...)
	if have := w.balance(w.user, "ETH"); have != "970" {
		t.Errorf("the user has %s after the stop", have)
	}
	w.withdraw(to, "ETH", 600)
	w.submit()
	w.external.AdvanceTime(time.Hour)
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "630" {
		t.Errorf("the receiver has %s after the delay", held)
	}
}

// A pause does not cancel a held payment, so the alarm must stay on until the payment is made.
func TestDuePaymentIsStillReported(t *testing.T) {
	w := newLimitedEnv(t)
	w.withdraw(ethsig.Address{1}, "ETH", 500)
	w.submit()
	w.guard(ledger.EmergencyPause, w.processor)
	w.submit()
	w.external.AdvanceTime(2 * time.Hour)
	w.mine()
	if w.watchContract()["bridge_held_seconds"] == 0 {
		t.Error("no alarm for a payment that is made when the pause ends")
	}
	w.external.AdvanceTime(25 * time.Hour)
	w.mine()
	w.settle(w.approvers...)
	if w.watchContract()["bridge_held_seconds"] != 0 {
		t.Error("an alarm after the payment")
	}
}

func TestWithdrawalsWaitInAPause(t *testing.T) {
	w := newLimitedEnv(t)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 30)
	w.guard(ledger.EmergencyPause, w.listeners[:quorum]...)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "0" || w.watchContract()["bridge_paused_seconds"] == 0 {
		t.Fatalf("the receiver has %s, metrics %v", held, w.watchContract())
	}
	w.external.AdvanceTime(25 * time.Hour)
	w.mine()
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "30" {
		t.Errorf("the receiver has %s after the pause", held)
	}
}

// Each delayed call gets its own time series, so that an attacker's call cannot hide behind the alert for a legitimate
// call.
func TestEachWaitingCallIsAnAlarm(t *testing.T) {
	w := newLimitedEnv(t)
	l := w.roles("submitter", devchain.Key(3)).loops[1]
	series := map[string]bool{}
	for i := range byte(2) {
		w.external.AdvanceTime(time.Second)
		w.steal(1+uint64(i), 500)
		w.configure(w.withApprovers(testKey(t, 60), testKey(t, 61+i)), w.twoGroups()...)
		w.try(l)
		l.step.(*watcher).collectMetrics(func(name, _ string, _ float64, _ string, labels ...string) {
			if slices.Contains(labels, "due") {
				series[fmt.Sprint(name, labels)] = true
			}
		})
	}
	if len(series) != 4 {
		t.Error(series)
	}
}

// A submitter limits the number of payments in flight, and sends the oldest first.
func TestPaymentsInFlight(t *testing.T) {
	w := newLimitedEnv(t)
	for amount := range uint64(6) {
		w.withdraw(ethsig.Address{1}, "ETH", 1+amount)
	}
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	s := w.role("submitter", devchain.Key(3))
	s.step.(*submitter).maxInFlight = 4
	w.try(s)
	w.try(s) // already at the limit
	w.mine()
	if held := w.held(ethsig.Address{}, ethsig.Address{1}); held != "10" {
		t.Errorf("the receiver has %s", held)
	}
}

func TestNoFloodOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := &roleLoop{link: &Link{counts: &counters{}}, log: zerolog.New(&out)}
		for i := range 100 {
			l.recordResult(errors.New(strings.Repeat("x", 1+i)))
			l.recordResult(nil)
		}
		l.recordResult(errDiverged)
		time.Sleep(errorDamping) // synctest's fake clock
		l.recordResult(nil)
		l.recordResult(nil)
		text := out.String()
		if strings.Count(text, "failed") != 2 || strings.Count(text, "bridge role recovered") != 1 {
			t.Error(text)
		}
	})
}

func TestFailingRoleIsAProblem(t *testing.T) {
	l := &roleLoop{link: &Link{counts: &counters{}}, log: zerolog.Nop()}
	s := &service{roles: &Roles{loops: []*roleLoop{l}}}
	for _, test := range []struct {
		err   error
		after time.Duration
		want  int
	}{{errors.New("down"), 0, 0}, {errors.New("down"), errorDamping, 1}, {nil, errorDamping, 0}, {errDiverged, 0, 1}} {
		l.recordResult(test.err)
		if got := s.CheckHealth(time.Now().Add(test.after)); len(got) != test.want {
			t.Errorf("%v for %v: %v", test.err, test.after, got)
		}
	}
}
