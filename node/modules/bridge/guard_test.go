package bridge

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// newLimitedWorld has a user with 1000 ETH, of which the contract pays 100 at once in an hour.
func newLimitedWorld(t *testing.T) *world {
	t.Helper()
	w := newWorldWith(t, func(g *chain.Genesis) {
		ledger.Bridges(g)[0].Delay = 3600
		ledger.Bridges(g)[0].Assets[0].Limit = chain.NewAmount(100)
	})
	w.deposit(ethsig.Address{}, 1000)
	w.settle(w.approvers...)
	return w
}

// submit has the approvers sign, and a submitter send what it can.
func (w *world) submit() {
	w.Helper()
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	for range 3 {
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
	}
}

// watchContract does a step of a watcher, and returns its metrics.
func (w *world) watchContract() map[string]float64 {
	w.Helper()
	return w.watchAs("listener", w.listeners[0])
}

func (w *world) watchAs(role string, key *ethsig.PrivateKey) map[string]float64 {
	w.Helper()
	loops := w.roles(role, key).loops
	l := loops[len(loops)-1]
	l.link.Poll = 0 // this node has caught up
	w.try(l)
	metrics := map[string]float64{}
	if surplus := l.step.(*watcher).surplus.Load(); surplus != nil {
		metrics["bridge_surplus"] = (*surplus)["ETH"]
	}
	l.step.(*watcher).collect(func(name, _ string, v float64, _ string) { metrics[name] = v })
	return metrics
}

func (w *world) voteTo(action ledger.EmergencyAction, keys ...*ethsig.PrivateKey) {
	w.Helper()
	g, err := w.client(nil).GuardState(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	for _, k := range keys {
		w.must(k, w.bridge().EmergencyVote(testChain, action, g.Round(action), k))
	}
}

func TestLargePaymentsWait(t *testing.T) {
	w := newLimitedWorld(t)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 500)
	w.withdraw(to, "ETH", 30)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "30" || w.watchContract()["bridge_held_seconds"] == 0 {
		t.Fatalf("the receiver has %s, metrics %v", held, w.watchContract())
	}
	w.voteTo(ledger.EmergencyStop, w.processor)
	w.settle(w.approvers...)
	if have := w.balance(w.user, "ETH"); have != "970" {
		t.Errorf("the user has %s after the stop", have)
	}
	w.withdraw(to, "ETH", 600)
	w.submit()
	w.external.Skip(time.Hour)
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "630" {
		t.Errorf("the receiver has %s after the delay", held)
	}
}

// A pause stops no held payment, so the alarm must last until the payment is made.
func TestDuePaymentIsStillReported(t *testing.T) {
	w := newLimitedWorld(t)
	w.withdraw(ethsig.Address{1}, "ETH", 500)
	w.submit()
	w.voteTo(ledger.EmergencyPause, w.processor)
	w.submit()
	w.external.Skip(2 * time.Hour)
	w.mine()
	if w.watchContract()["bridge_held_seconds"] == 0 {
		t.Error("no alarm for a payment that is made when the pause ends")
	}
	w.voteTo(ledger.EmergencyResume, w.processor, w.approvers[0], w.approvers[1])
	w.settle(w.approvers...)
	if w.watchContract()["bridge_held_seconds"] != 0 {
		t.Error("an alarm after the payment")
	}
}

// Orders of a thief raise an alarm of their own, also while honest ones wait.
func TestForeignOrders(t *testing.T) {
	w := newLimitedWorld(t)
	loops := w.roles("submitter", devchain.Key(3)).loops
	l := loops[len(loops)-1]
	expect := func(when string, want int64) {
		t.Helper()
		w.external.Skip(time.Second)
		w.try(l)
		if got := l.step.(*watcher).foreign.Load(); got != want {
			t.Errorf("%s: %d foreign signed calls, want %d", when, got, want)
		}
	}
	w.withdraw(ethsig.Address{1}, "ETH", 500)
	w.rotate(testKey(t, 60), testKey(t, 61))
	w.submit()
	expect("honest signed calls", 0)
	if waiting := l.step.(*watcher).waiting; len(waiting.Payments) != 1 || len(waiting.Sets) != 1 {
		t.Fatalf("%+v", waiting)
	}
	honest := w.st
	w.withdraw(ethsig.Address{2}, "ETH", 400)
	w.submit()
	w.st = honest
	expect("a payment without a withdrawal", 1)
	w.withdraw(ethsig.Address{3}, "ETH", 400)
	expect("a payment to another receiver", 1)
	w.rotateDirectly(testKey(t, 62), testKey(t, 63))
	expect("and other keys", 2)
	w.voteTo(ledger.EmergencyStop, w.processor)
	w.submit()
	w.rotateDirectly(w.approvers...)
	expect("stopped and taken back", 0)
}

// rotateDirectly sends the contract a signed call for other approvers, without the chain.
func (w *world) rotateDirectly(approvers ...*ethsig.PrivateKey) {
	w.Helper()
	c := w.client(devchain.Key(0))
	keys, err := c.Keys(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	next := *w.genesis
	next.Approvers = chain.SignerSet{Quorum: quorum}
	for _, k := range approvers {
		next.Approvers.PublicKeys = append(next.Approvers.PublicKeys, chain.EVMAccount(k.Address()))
	}
	m := ledger.RotateMessage{
		Version: keys.Version + 1, Processor: next.Processor.Bridge,
		Listeners: next.Listeners, Approvers: next.Approvers,
	}
	o := m.Call(ledger.Bridges(&next).Bridge(testBridge))
	digest := m.Digest(testChain, ledger.Bridges(&next).Bridge(testBridge))
	by := []*ethsig.PrivateKey{w.processor, w.listeners[0], w.listeners[1]}
	slices.SortFunc(by, func(a, b *ethsig.PrivateKey) int { return a.Address().Compare(b.Address()) })
	for _, k := range by {
		signature := k.Sign(digest)
		o.Signatures = append(o.Signatures, signature[:]...)
	}
	w.mining(func() { _, err = c.Call(w.Context(), contract.Configure(o)) })
	if err != nil {
		w.Fatal(err)
	}
	w.mine()
}

// A thief uses a version up in the contract, so that its vote for that version is never announced there.
func TestKeysThatWaitOnlyOnTheChain(t *testing.T) {
	w := newLimitedWorld(t)
	w.rotateDirectly(w.approvers...)
	w.check(w.change(&ledger.Change{Delay: 1}))
	if m := w.watchAs("submitter", devchain.Key(3)); m["bridge_keys_differ"] != 1 || m["bridge_new_keys_seconds"] == 0 {
		t.Error(m)
	}
}

// The chains can come to other keys or versions. The watcher reports that, and the repairs of the guide work.
func TestKeysThatDiffer(t *testing.T) {
	w := newLimitedWorld(t)
	fresh := []*ethsig.PrivateKey{testKey(t, 60), testKey(t, 61)}
	expect := func(when string, want float64) {
		t.Helper()
		if got := w.watchAs("submitter", devchain.Key(3))["bridge_keys_differ"]; got != want {
			t.Fatalf("%s: the metric is %v", when, got)
		}
	}
	w.rotateDirectly(w.approvers...)
	w.settle(w.approvers...)
	expect("taken back in the contract only", 1)
	w.rotate(w.approvers...)
	expect("the same votes on the chain", 0)

	w.rotate(fresh...)
	w.submit()
	expect("keys wait", 0)
	w.rotate(w.approvers...)
	w.external.Skip(time.Hour)
	w.mine()
	w.rotateDirectly(fresh...) // before a submitter has sent the signed call that takes them back
	w.try(w.role("listener", w.listeners[0]))
	w.try(w.role("listener", w.listeners[1]))
	expect("taken back too late", 1)

	w.withdraw(ethsig.Address{1}, "ETH", 10)
	w.rotateDirectly(fresh...)
	w.rotate(fresh...)
	w.nowMs = w.st.TimeMs() + time.Hour.Milliseconds()
	w.watchContract()
	w.settle(fresh...)
	expect("repaired", 0)
	if held := w.held(ethsig.Address{}, ethsig.Address{1}); held != "10" {
		t.Errorf("the receiver has %s after the repair", held)
	}
}

// The votes reach the contract before the payments that are ready.
func TestPauseOfBothChains(t *testing.T) {
	w := newLimitedWorld(t)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 30)
	w.voteTo(ledger.EmergencyPause, w.listeners[:quorum]...)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "0" || w.watchContract()["bridge_paused_seconds"] == 0 {
		t.Fatalf("the receiver has %s, metrics %v", held, w.watchContract())
	}
	w.voteTo(ledger.EmergencyResume, w.processor, w.approvers[0], w.approvers[1])
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "30" {
		t.Errorf("the receiver has %s after the pause", held)
	}
}

// The present keys pay while new ones wait on both chains.
func TestKeysWaitOnBothChains(t *testing.T) {
	w := newLimitedWorld(t)
	fresh := []*ethsig.PrivateKey{testKey(t, 60), testKey(t, 61)}
	for _, next := range [][]*ethsig.PrivateKey{w.approvers, fresh} {
		w.rotate(fresh...)
		w.withdraw(ethsig.Address{1}, "ETH", 10)
		w.settle(w.approvers...)
		s := &watcher{link: w.role("submitter", devchain.Key(3)).link, chain: w}
		if _, err := s.step(t.Context(), w.bridge(), w.st); err != nil || s.guard.Load().KeysAt == 0 {
			t.Fatalf("the contract has no announcement: %v", err)
		}
		if len(next) == len(w.approvers) {
			w.rotate(next...) // takes them back
		} else {
			w.nowMs = w.st.TimeMs() + time.Hour.Milliseconds()
			w.external.Skip(time.Hour)
			w.watchContract()
		}
		w.withdraw(ethsig.Address{1}, "ETH", 10)
		w.settle(next...)
	}
	if b := w.bridge(); b.Version != 3 || w.st.KeysVersion() != 3 ||
		w.held(ethsig.Address{}, ethsig.Address{1}) != "40" {
		t.Errorf("versions %d and %d", b.Version, w.st.KeysVersion())
	}
}

// payBehindFlood returns what the first step of a submitter pays of a withdrawal behind many small ones.
func (w *world) payBehindFlood() string {
	w.Helper()
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	for range 12 {
		w.withdraw(ethsig.Address{1}, "ETH", 1)
	}
	other := testKey(w.T, 70)
	w.must(w.user,
		map[string]any{"type": "transfer", "to": chain.EVMAccount(other.Address()), "asset": "ETH", "amount": "5"})
	w.must(other,
		ledger.WithdrawMessage{Bridge: testBridge, To: other.Address(), Asset: "ETH", Amount: chain.NewAmount(5)})
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	s := w.role("submitter", devchain.Key(3))
	s.step.(*submitter).maxInFlight = 4
	w.try(s)
	w.try(s) // there is no room for more
	w.mine()
	if held := w.held(ethsig.Address{}, ethsig.Address{1}); held != "3" && held != "4" {
		w.Errorf("%s payments of the flood were in flight", held)
	}
	return w.held(ethsig.Address{}, other.Address())
}

func TestFloodDelaysNobody(t *testing.T) {
	if paid := newWorld(t).payBehindFlood(); paid != "5" {
		t.Errorf("the receiver has %s", paid)
	}
}

// 10,000 withdrawals of one unit, of one account or of as many, delay neither another account nor the oldest one.
func TestTurns(t *testing.T) {
	b := &ledger.Bridge{Config: ledger.Config{Assets: []ledger.Asset{{MinWithdraw: chain.NewAmount(1)}}}}
	for accounts, amount := range map[int]uint64{1: 1, 10_000: 2} {
		var waiting []*ledger.Withdrawal
		for i := range 10_000 {
			n := i % accounts
			waiting = append(waiting, &ledger.Withdrawal{
				ID: uint64(i + 1), Account: chain.PublicKey{1, byte(n), byte(n >> 8)}, Amount: chain.NewAmount(1),
			})
		}
		waiting = append(waiting, &ledger.Withdrawal{ID: 10_001, Amount: chain.NewAmount(amount)})
		got := new(fairQueue).choose(b, waiting, 3)
		if slices.Sort(got); !slices.Equal(got, []uint64{1, 2, 10_001}) {
			t.Errorf("%d accounts: %v", accounts, got)
		}
	}
}

func TestNoFloodOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := &loop{link: &Link{counts: &counts{}}, log: zerolog.New(&out)}
		for i := range 100 {
			l.result(errors.New(strings.Repeat("x", 1+i)))
			l.result(nil)
		}
		l.result(ErrDiverged)
		<-time.After(calm) // of the bubble's clock
		l.result(nil)
		l.result(nil)
		if text := out.String(); strings.Count(text, "failed") != 2 || strings.Count(text, "works again") != 1 {
			t.Error(text)
		}
	})
}

func TestFailingRoleIsAProblem(t *testing.T) {
	l := &loop{link: &Link{counts: &counts{}}, log: zerolog.Nop()}
	s := &Service{roles: &Roles{loops: []*loop{l}}}
	for _, test := range []struct {
		err   error
		after time.Duration
		want  int
	}{{errors.New("down"), 0, 0}, {errors.New("down"), calm, 1}, {nil, calm, 0}, {ErrDiverged, 0, 1}} {
		l.result(test.err)
		if got := s.Examine(time.Now().Add(test.after)); len(got) != test.want {
			t.Errorf("%v for %v: %v", test.err, test.after, got)
		}
	}
}
