package roles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// Roles are stateless: even if every step is run by a newly started process, each deposit and withdrawal happens
// exactly once.
func TestStatelessRolesMoveFunds(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.deposit(devchain.Token, 70)
	w.settle(w.approvers...)
	if eth, tok := w.balance(w.user, "ETH"), w.balance(w.user, "TOK"); eth != "100" || tok != "70" {
		t.Fatalf("the deposits gave %s and %s", eth, tok)
	}
	one, two := ethsig.Address{1}, ethsig.Address{2}
	w.withdraw(one, "ETH", 30)
	w.withdraw(two, "TOK", 50)
	w.withdraw(devchain.Refuser, "ETH", 20)
	w.settle(w.approvers...)
	if a, b, c := w.held(ethsig.Address{}, one), w.held(devchain.Token, two),
		w.held(ethsig.Address{}, devchain.Refuser); a != "30" || b != "50" || c != "0" {
		t.Errorf("the receivers have %s, %s and %s", a, b, c)
	}
	if eth, tok := w.balance(w.user, "ETH"), w.balance(w.user, "TOK"); eth != "70" || tok != "20" {
		t.Errorf("the user has %s and %s", eth, tok)
	}
	if held := w.held(ethsig.Address{}, ledger.Bridges(w.genesis)[0].Contract); held != "70" {
		t.Errorf("the contract holds %s", held)
	}
}

// Running additional processes with the same key is harmless, and a role with nothing to do sends no transactions.
func TestRolesSendNothingTwice(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	before := w.submitted
	for _, k := range w.listeners {
		w.try(w.role("listener", k))
		w.try(w.role("listener", k))
	}
	for _, k := range w.approvers {
		w.try(w.role("approver", k))
	}
	if w.submitted != before {
		t.Errorf("%d transactions about nothing", w.submitted-before)
	}
	// The third listener acts on a stale state, after the other two have already formed a quorum.
	w.deposit(ethsig.Address{}, 5)
	late := w.role("listener", w.listeners[2])
	old := w.st
	for _, k := range w.listeners[:quorum] {
		w.try(w.role("listener", k))
	}
	if _, err := late.runOnce(t.Context(), old.State); err != nil {
		t.Errorf("a late listener: %v", err)
	}
	if w.balance(w.user, "ETH") != "105" {
		t.Errorf("the user has %s", w.balance(w.user, "ETH"))
	}
}

// A role whose key was never in the genesis file, or has since been removed, reports an error immediately and sends
// nothing.
func TestKeyWithoutVote(t *testing.T) {
	w := newEnv(t)
	for role, key := range map[string]*ethkey.PrivateKey{"listener": w.approvers[0], "approver": w.listeners[0]} {
		if err := w.step(w.role(role, key)); err == nil ||
			!strings.Contains(err.Error(), "is not a current "+role) {
			t.Errorf("a %s with another key: %v", role, err)
		}
	}
	if w.submitted != 0 {
		t.Errorf("%d transactions were sent", w.submitted)
	}
}

// A single malicious listener can neither fabricate nor block a deposit.
func TestOneLyingListener(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	next := w.bridge().Events + 1
	honest := w.role("listener", w.listeners[1])
	w.try(honest)
	if seen := honest.step.(*listener).seen.Load(); seen != 2 { // the initial keys and the deposit
		t.Errorf("the metrics have event %d as the newest, want 2", seen)
	}
	lie := ledger.Event{
		ID: next, At: 1, Kind: ledger.KindDeposit, Account: chain.PublicKey{9},
		Amount: chain.NewAmount(1_000_000),
	}
	w.must(w.listeners[0], ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{lie}})
	for _, k := range w.listeners[1:] {
		w.try(w.role("listener", k))
	}
	if w.balance(w.user, "ETH") != "100" {
		t.Errorf("the user has %s", w.balance(w.user, "ETH"))
	}
}

// invent makes a quorum of malicious listeners credit a deposit that the contract never received, and opens a
// withdrawal of those funds.
//
//nolint:unparam,nolintlint // only the mutation tests use the result
func (w *testEnv) invent() (attacker ethsig.Address) {
	w.Helper()
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	b := w.bridge()
	key := testKey(w.T, 99)
	lie := ledger.Event{
		ID: b.Events + 1, At: b.At, Kind: ledger.KindDeposit,
		Account: chain.EVMAccount(key.Address()), Amount: chain.NewAmount(90),
	}
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{lie}})
	}
	w.must(key, ledger.WithdrawMessage{
		Bridge: testBridge, To: key.Address(), Asset: "ETH",
		Amount: chain.NewAmount(90),
	})
	return key.Address()
}

// A quorum of malicious listeners can fabricate a deposit, but the approvers then stop signing payments, and the honest
// listeners stop too.
func TestInventedDepositsCannotLeave(t *testing.T) {
	w := newEnv(t)
	w.invent()
	for _, k := range w.approvers {
		if err := w.step(w.role("approver", k)); !errors.Is(err, errDiverged) {
			t.Errorf("an approver: %v", err)
		}
	}
	if err := w.step(w.role("listener", w.listeners[2])); !errors.Is(err, errDiverged) {
		t.Errorf("the honest listener: %v", err)
	}
	if list, err := w.st.Withdrawals(testBridge, 0, 10); err != nil || len(list) != 1 || len(list[0].Approvals) > 0 {
		t.Errorf("%+v %v", list, err)
	}
}

// A quorum of malicious listeners cannot stall the bridge by attesting to a genuine event with a block number far in
// the future.
func TestEventOfAFutureBlock(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	w.deposit(ethsig.Address{}, 5)
	b := w.bridge()
	events, err := w.client(nil).Events(t.Context(), b.Events, b.At, 1)
	if err != nil || len(events) != 1 {
		t.Fatal(events, err)
	}
	events[0].At = 1 << 40
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: events})
	}
	w.withdraw(ethsig.Address{1}, "ETH", 90)
	w.settle(w.approvers...)
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "15"})
	w.wantExact()
}

// A deposit in a block that a reorg replaces is never credited. If the finality setting is too weak for the external
// chain, the deposit is credited, and the listeners stop after the reorg.
func TestReplacedDeposit(t *testing.T) {
	for finality, want := range map[string]string{"40": "", "latest": "100"} {
		w := newEnv(t)
		w.finality = finality
		latest := func() uint64 {
			h, err := w.client(nil).Holdings(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			return h.Block
		}
		before := latest()
		w.deposit(ethsig.Address{}, 100)
		attest := func() (err error) {
			for _, k := range w.listeners {
				err = errors.Join(err, w.step(w.role("listener", k)))
			}
			return err
		}
		if err := attest(); err != nil {
			t.Fatal(err)
		}
		w.external.Reorg(latest()-before, true)
		for range 20 {
			w.mine()
		}
		err := attest()
		if got := w.balance(w.user, "ETH"); got != want || errors.Is(err, errDiverged) != (want != "") {
			t.Errorf("finality %s: the user has %q, the listeners %v", finality, got, err)
		}
	}
}

// A payment signed by the previous approvers does not block later payments.
func TestPaidBeforeRotation(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	w.withdraw(ethsig.Address{1}, "ETH", 30)
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	for w.held(ethsig.Address{}, ethsig.Address{1}) == "0" {
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
	}
	fresh := []*ethkey.PrivateKey{testKey(t, 60), testKey(t, 61), testKey(t, 62)}
	w.install(w.withApprovers(fresh...))
	w.withdraw(ethsig.Address{2}, "ETH", 20)
	w.try(w.role("approver", fresh[0]))
	if list, err := w.st.Withdrawals(testBridge, 0, 10); err != nil || len(list) != 2 || len(list[1].Approvals) != 1 {
		t.Errorf("%+v %v", list, err)
	}
	w.settle(fresh...)
	if held := w.held(ethsig.Address{}, ethsig.Address{2}); held != "20" {
		t.Errorf("the receiver has %s", held)
	}
}

// Many withdrawals are paid within a few external blocks, and a submitter with a higher rank waits for its turn. Paid
// withdrawals stay open until their events are final, but do not delay the withdrawals after them.
func TestManyPayments(t *testing.T) {
	n, maxInFlight := maxBatchSize+50, maxBatchSize // more than fits in one page of approvals, or in one step
	if testing.Short() {
		n, maxInFlight = 50, 40
	}
	w := newEnv(t)
	w.deposit(ethsig.Address{}, uint64(n))
	w.settle(w.approvers...)
	for i := range n {
		w.withdraw(ethsig.Address{1, byte(i), byte(i >> 8)}, "ETH", 1)
	}
	for _, k := range w.approvers[:quorum] {
		l, before := w.role("approver", k), w.submitted
		for range 2 * (1 + n/maxBatchSize) { // each step either signs or moves to the next page
			w.try(l)
		}
		if got := w.submitted - before; got < n/maxApprovalsPerTx {
			t.Errorf("%d approvals in %d transactions: others wait long for their blocks", n, got)
		}
	}
	late := w.role("submitter", devchain.Key(4))
	late.link.Rank, late.link.ResendAfter = 1, time.Hour
	w.try(late)
	w.mine()
	if held := w.held(ethsig.Address{}, ledger.Bridges(w.genesis)[0].Contract); held != fmt.Sprint(n) {
		t.Errorf("the second submitter did not wait: the contract holds %s", held)
	}
	// A client that resends a transaction that has just been mined can postpone a payment to the next step. Real blocks
	// are mined well within the resend interval, so the blocks of this test must be too.
	w.resendAfter = time.Hour
	s := w.role("submitter", devchain.Key(3))
	s.step.(*submitter).maxInFlight = maxInFlight
	for range 5 {
		w.try(s)
		w.external.Mine()
	}
	if held := w.held(ethsig.Address{}, ledger.Bridges(w.genesis)[0].Contract); held != "0" {
		t.Errorf("the contract still holds %s after 5 blocks", held)
	}
}

// stepperFunc adapts a function to the interface of a role's step.
type stepperFunc func() (waitCondition, error)

func (f stepperFunc) step(context.Context, *ledger.Bridge, *ledger.State) (waitCondition, error) {
	return f()
}

// growingChain is a chain whose height advances when the test sends on heights.
type growingChain struct {
	*testEnv
	heights chan block.Height
}

func (g growingChain) WaitHeight(ctx context.Context, h block.Height) (*statemachine.State, error) {
	for {
		select {
		case got := <-g.heights:
			if got >= h {
				return g.st.State, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// A loop waits for whatever its last step requested. After an error, it waits for the next poll.
func TestLoopWaits(t *testing.T) {
	w := newEnv(t)
	synctest.Test(t, func(t *testing.T) {
		results := []struct {
			next waitCondition
			err  error
		}{
			{waitCondition{poll: true}, nil},
			{waitCondition{}, errors.New("as asked")},
			{waitCondition{block: true}, nil},
			{waitCondition{}, nil},
			{waitCondition{poll: true}, nil},
		}
		var at []time.Duration
		begin := time.Now()
		ctx, stop := context.WithCancel(t.Context())
		g := growingChain{w, make(chan block.Height)}
		l := &roleLoop{
			role: "test", link: &Link{Name: testBridge, Poll: time.Second, counts: &counters{}}, chain: g,
			log: zerolog.Nop(), checked: true,
		}
		l.step = stepperFunc(func() (waitCondition, error) {
			at = append(at, time.Since(begin))
			if len(at) > len(results) {
				stop()
				return waitCondition{}, nil
			}
			r := results[len(at)-1]
			return r.next, r.err
		})
		go func() {
			time.Sleep(5 * time.Second) // synctest's fake clock
			g.heights <- w.st.Height() + 1
		}()
		l.run(ctx)
		want := []time.Duration{0, time.Second, 2 * time.Second, 5 * time.Second, 5 * time.Second, 6 * time.Second}
		if !slices.Equal(at, want) {
			t.Errorf("steps at %v, want %v", at, want)
		}
		if n := l.link.counts.failed.Load(); n != 1 || l.failing != "" {
			t.Errorf("%d failures, the last is %q", n, l.failing)
		}
	})
}

// An approver signs a withdrawal only once the block that contains it is durable (B6).
func TestApproverPersistsBeforeSigning(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	w.withdraw(w.user.Address(), "ETH", 5)
	approver := w.role("approver", w.approvers[0])
	approvals := func() int {
		open, err := w.st.Withdrawal(testBridge, 1)
		if err != nil {
			t.Fatal(err)
		}
		return len(open.Approvals)
	}

	w.diskErr = errors.New("fsync failed")
	if err := w.step(approver); !errors.Is(err, w.diskErr) || approvals() != 0 {
		t.Fatalf("with a failing disk: %d approvals, error %v", approvals(), err)
	}
	w.diskErr = nil
	if err := w.step(approver); err != nil || approvals() != 1 {
		t.Fatalf("with a working disk: %d approvals, error %v", approvals(), err)
	}
}

func TestRoleRefusesAContractWithOtherSettings(t *testing.T) {
	w := newEnv(t)
	w.try(w.role("approver", w.approvers[0]))
	sets := w.st.Sets(w.bridge())
	sets.PayGas++
	other := w.clientOf(w.deploy(sets).Contract, nil)
	w.changeLink = func(l *Link) { l.External = other }
	if err := w.step(w.role("approver", w.approvers[0])); err == nil || !strings.Contains(err.Error(), "differ") {
		t.Errorf("got %v, want an error about the contract's settings", err)
	}
}

// TestInflatedDepositDiverges has the listeners attest the right number of events, so that only the running hash
// reveals a changed amount.
func TestInflatedDepositDiverges(t *testing.T) {
	for amount, want := range map[uint64]error{100: nil, 101: errDiverged} {
		w := newEnv(t)
		w.deposit(ethsig.Address{}, 100)
		events, err := w.client(nil).Events(t.Context(), 0, w.bridge().Start, maxBatchSize)
		w.check(err)
		events[len(events)-1].Amount = chain.NewAmount(amount)
		for _, k := range w.listeners[:quorum] {
			w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: events})
		}
		w.withdraw(ethsig.Address{1}, "ETH", amount)
		if err := w.step(w.role("approver", w.approvers[0])); !errors.Is(err, want) {
			t.Errorf("attested as %d: got %v, want %v", amount, err, want)
		}
	}
}
