package roles

import (
	"errors"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// named returns the positive values of a metric, keyed by listener.
func (w *testEnv) named(metric string) map[string]float64 {
	w.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(New(Config{Chain: w, Links: []Link{*w.role("listener", w.user).link}, Logger: zerolog.Nop()}))
	families, err := registry.Gather()
	if err != nil {
		w.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if v := m.GetGauge().GetValue(); f.GetName() == metric && v > 0 {
				values[m.GetLabel()[1].GetValue()] = v
			}
		}
	}
	return values
}

func TestLyingListenerIsNamed(t *testing.T) {
	w := newEnv(t)
	w.mine()
	w.settle()
	liar := w.listeners[0].Address().String()
	lie := ledger.Event{
		ID: 2, At: 1, Kind: ledger.KindDeposit, Account: chain.PublicKey{9}, Amount: chain.NewAmount(5),
	}
	w.must(w.listeners[0], ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{lie}})
	if got := w.named("baton_bridge_listener_ahead"); len(got) != 1 || got[liar] != 1 {
		t.Errorf("ahead: %v", got)
	}
	w.deposit(ethsig.Address{}, 100)
	for _, k := range w.listeners[1:] {
		w.try(w.role("listener", k))
	}
	if got := w.named("baton_bridge_listener_outvoted"); len(got) != 1 || got[liar] != 2 {
		t.Errorf("outvoted: %v", got)
	}
	if got := w.named("baton_bridge_listener_ahead"); len(got) != 0 {
		t.Errorf("ahead after the event: %v", got)
	}
}

// A balance of 0 would raise the alert for low gas while the provider is merely unreachable.
func TestUnknownBalanceIsNotExported(t *testing.T) {
	w := newEnv(t)
	roles := New(Config{
		Chain: w, Links: []Link{*w.role("listener", w.user).link}, Submitter: &ethsig.Address{1}, Logger: zerolog.Nop(),
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(roles)
	exported := func() bool {
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "baton_submitter_balance_gwei" {
				return true
			}
		}
		return false
	}
	if exported() {
		t.Error("the balance is exported before it has been read")
	}
	roles.loops[0].step.(*submitter).balance.Store(new(uint64(0)))
	if !exported() {
		t.Error("a balance of 0 is not exported")
	}
}

// frozenChain is a node whose state no longer advances.
type frozenChain struct {
	Chain
	state    *statemachine.State
	observer bool
}

func (c frozenChain) State() *statemachine.State { return c.state }

func (frozenChain) Ready() error { return errors.New("not ready") }

func (c frozenChain) IsObserver(*statemachine.State) bool { return c.observer }

// A payment that is missing from a node's state looks like a theft. An observer expects that, and reports only what it
// reads from the contract. Any other node, such as one that has stopped at an invalid block, raises the alarm.
func TestObserverIgnoresItsStaleState(t *testing.T) {
	w := newLimitedEnv(t)
	stale := w.State()
	w.withdraw(ethsig.Address{1}, "ETH", 30)
	w.submit()
	for observer, want := range map[bool]error{true: nil, false: ErrShortfall} {
		roles := New(Config{
			Chain: frozenChain{w, stale, observer}, Links: []Link{*w.role("listener", w.user).link},
			Logger: zerolog.Nop(),
		})
		if _, err := roles.loops[0].runOnce(t.Context(), stale); !errors.Is(err, want) {
			t.Errorf("observer %t: the watcher returned %v, want %v", observer, err, want)
		}
		registry := prometheus.NewRegistry()
		registry.MustRegister(roles)
		families, err := registry.Gather()
		w.check(err)
		exported := map[string]bool{}
		for _, f := range families {
			exported[f.GetName()] = true
		}
		for name, fromState := range map[string]bool{
			"surplus": true, "stopped": true, "resolutions": true, "oldest_seconds": true, "consecutive_returns": true,
			"listener_ahead": true, "listener_outvoted": true, "paused_seconds": false, "rpc_errors_total": false,
		} {
			if got, want := exported["baton_bridge_"+name], !observer || !fromState; got != want {
				t.Errorf("observer %t: %s is exported: %t, want %t", observer, name, got, want)
			}
		}
	}
}
