package evmtest

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

const (
	delay       = time.Hour
	pauseLength = delay + 24*time.Hour
)

// limited replaces the lab's contract with a new one that holds 1000 wei, and pays at most 100 wei per hour without a
// delay.
func (l *lab) limited() ledger.Sets {
	s := l.sets()
	s.Delay = uint32(delay / time.Second)
	s.Limits = []chain.Amount{chain.NewAmount(100)}
	l.domain.Contract = l.deploy(&s)
	l.deposit(ether, 1000)
	return s
}

// skip advances the clock by d and mines a block.
func (l *lab) skip(d time.Duration) {
	l.Helper()
	l.node.mu.Lock()
	defer l.node.mu.Unlock()
	l.node.backend.Rollback() // waits until the pool has dropped the transactions of the last block
	if err := l.node.backend.AdjustTime(d); err != nil {
		l.Fatal(err)
	}
}

func (l *lab) guardState() evm.GuardState {
	l.Helper()
	g, err := l.client(nil).GuardState(l.Context())
	if err != nil {
		l.Fatal(err)
	}
	return g
}

// guard returns the call data for an emergency action in the current round, signed with keys.
func (l *lab) guard(action ledger.EmergencyAction, keys ...*ethkey.PrivateKey) []byte {
	g := l.guardState()
	digest := l.domain.GuardDigest(action, g.Round(action))
	return contract.EncodeGuard(action, sign(digest, sorted(keys...)...))
}

// accepts sends a call that must succeed, and returns its event or nil.
func (l *lab) accepts(name string, data []byte) *ledger.Event {
	l.Helper()
	r := l.send(gas, &l.domain.Contract, 0, 5_000_000, data)
	if r.Status != 1 {
		l.Fatalf("%s: refused", name)
	}
	l.Logf("%s: %d gas", name, r.GasUsed)
	return l.event(r)
}

// holds sends a call, and checks that the contract delays it.
func (l *lab) holds(name string, data []byte) {
	l.Helper()
	if e := l.accepts(name, data); e != nil {
		l.Fatalf("%s did not wait: %+v", name, e)
	}
	l.refuses(name+" again", "TooEarly", 0, data)
}

// limits checks that payments above the limit are delayed (B14), and that a group can stop them (B16).
func limits(l *lab) {
	l.limited()
	if l.pay(1, ether, l.domain.Contract, 100) || !l.pay(2, ether, fresh, 60) {
		l.Fatal("wrong results within the limit")
	}
	if e := l.accepts("the rest of the limit", l.good(3, ether, fresh, 40)); e == nil || e.Payer != gas.Address() {
		l.Fatalf("the rest of the limit made %+v", e)
	}
	l.holds("one above the limit", l.good(4, ether, fresh, 1))
	l.holds("a token that is not listed", l.good(5, fresh, fresh, 1))
	l.pay(6, l.tokens[0], fresh, 1<<40) // this token has no limit
	l.skip(delay)
	l.holds("another amount for a number that has waited", l.good(4, ether, fresh, 800))
	if !l.pay(4, ether, fresh, 1) || !l.pay(7, ether, fresh, 100) {
		l.Error("not paid after the delay, or in the next period")
	}

	l.holds("everything", l.good(8, ether, fresh, 799))
	l.refuses("a stop by less than a group", "BadSignatures", 0,
		l.guard(ledger.EmergencyStop, listeners[0], approvers[0]))
	stop := l.guard(ledger.EmergencyStop, listeners[:2]...)
	l.accepts("stop", stop)
	l.holds("after the stop", l.good(9, ether, fresh, 200))
	l.refuses("the same stop again", "BadSignatures", 0, stop)
	l.skip(delay)
	if l.pay(8, ether, fresh, 799) || l.guardState().HeldUntil == 0 || !l.pay(9, ether, fresh, 200) {
		l.Error("the stop has hit the wrong payment, or the other one cannot be seen")
	}
	if g := l.guardState(); g.HeldUntil != 0 {
		l.Errorf("nothing is held: %+v", g)
	}
	if held := l.balance(ether, l.domain.Contract); held != "599" {
		l.Errorf("the contract holds %s", held)
	}
}

// pauses checks that any one group can pause the contract, but not repeatedly (B15).
func pauses(l *lab) {
	l.limited()
	check := func(name, reason string) {
		l.Helper()
		l.refuses("a deposit "+name, reason, 5, contract.EncodeDeposit(account, ether, chain.NewAmount(5)))
		l.refuses("a payment "+name, reason, 0, l.good(1, ether, fresh, 5))
	}
	l.refuses("less than a group", "BadSignatures", 0, l.guard(ledger.EmergencyPause, listeners[0], approvers[0]))
	l.refuses("an unknown action", "BadSignatures", 0, l.guard(3, processor, approvers[0], approvers[1]))
	pause := l.guard(ledger.EmergencyPause, processor)
	l.accepts("pause", pause)
	check("in a pause", "Paused")
	l.refuses("the same group again", "TooEarly", 0, l.guard(ledger.EmergencyPause, processor))

	l.accepts("two groups pause", l.guard(ledger.EmergencyPause, append(listeners[:2:2], approvers[:2]...)...))
	l.refuses("the first signed call again", "BadSignatures", 0, pause)
	l.refuses("the second of these groups", "", 0, l.guard(ledger.EmergencyPause, approvers...))
	l.skip(pauseLength - time.Hour)
	check("shortly before the end", "Paused")
	l.skip(time.Hour)
	check("after the end", "")
	l.refuses("the same group after the end", "TooEarly", 0, l.guard(ledger.EmergencyPause, listeners...))
	l.skip(pauseLength)
	l.refuses("the same group much later", "", 0, l.guard(ledger.EmergencyPause, listeners...))
}

// delayedKeys checks that key changes are delayed, against an attacker who has the keys of the processor and the
// listeners (B17).
func delayedKeys(l *lab) {
	current := l.limited()
	next := current
	next.Approvers = addresses([]*ethkey.PrivateKey{user, stranger})
	next.Delay = 0
	theft := contract.EncodeConfigure(l.rotation(2, next, processor, listeners[0], listeners[1]))
	l.holds("new keys", theft)
	if g := l.guardState(); g.KeysAt <= g.Now {
		l.Errorf("the keys cannot be seen: %+v", g)
	}
	pay := contract.EncodeWithdraw(l.order(1, ether, fresh, 5, processor, user, stranger))
	l.refuses("keys that wait", "BadSignatures", 0, pay)
	l.refuses("one group takes back", "BadSignatures", 0, contract.EncodeConfigure(l.rotation(2, current, approvers...)))
	back := contract.EncodeConfigure(l.rotation(2, current, processor, approvers[0], approvers[1]))
	if e := l.accepts("take back", back); e == nil || l.guardState().KeysAt != 0 {
		l.Fatal("the keys were not taken back")
	}
	l.skip(delay)
	l.refuses("keys that were taken back", "BadSignatures", 0, theft)

	// A single compromised group can cancel a key change by pausing only once, because the repeated change becomes due
	// before that group may pause again.
	wanted := contract.EncodeConfigure(l.rotation(3, next, processor, listeners[0], listeners[1]))
	l.holds("wanted keys", wanted)
	l.accepts("pause", l.guard(ledger.EmergencyPause, approvers...))
	l.skip(pauseLength)
	l.holds("wanted keys after the pause", wanted)
	l.skip(delay)
	l.refuses("the next pause", "TooEarly", 0, l.guard(ledger.EmergencyPause, approvers...))
	if e := l.accepts("keys after the delay", wanted); e == nil || e.Sets != next.Hash() {
		l.Errorf("the keys made %+v", e)
	}
}

// allGroups contains the keys of a quorum of each group.
var allGroups = []*ethkey.PrivateKey{processor, listeners[0], listeners[1], approvers[0], approvers[1]}

// reactiveAttacker checks that the owners can regain control from an attacker who has copies of two groups' keys and
// reacts to their every step, even if the owners are slow (B15).
func reactiveAttacker(l *lab) {
	groups := [][]*ethkey.PrivateKey{{processor}, listeners[:2], approvers[:2]}
	for spared := range groups {
		stolen := slices.Delete(slices.Clone(groups), spared, spared+1)
		l.outlast(groups[spared], stolen[0], stolen[1])
	}
}

// outlast makes the owners pause the contract with the uncompromised group local, and replace the keys of the stolen
// groups first and second.
func (l *lab) outlast(local, first, second []*ethkey.PrivateKey) {
	current := l.limited()
	loot := current
	loot.Delay = 0
	rescue := current
	rescue.Processor = user.Address()
	rescue.Approvers = addresses([]*ethkey.PrivateKey{gas, stranger})
	stolen := slices.Concat(first, second)
	payment := l.good(1, ether, fresh, 900)
	keys := contract.EncodeConfigure(l.rotation(2, loot, stolen...))
	l.holds("the thief's payment", payment)
	l.holds("the thief's keys", keys)
	l.skip(delay) // both are due
	react := func() {
		for _, call := range [][]byte{
			keys, contract.EncodeConfigure(l.rotation(2, current, stolen...)), payment, l.good(2, ether, fresh, 100),
		} {
			l.send(stranger, &l.domain.Contract, 0, 5_000_000, call)
		}
	}
	l.accepts("the owners pause", l.guard(ledger.EmergencyPause, local...))
	react()
	l.accepts("the thief uses up a turn", l.guard(ledger.EmergencyPause, first...))
	l.accepts("and the other one", l.guard(ledger.EmergencyPause, second...))
	l.skip(pauseLength - delay/2) // the new keys would be due after the pause
	react()
	l.accepts("all groups renew the pause", l.guard(ledger.EmergencyPause, allGroups...))
	wanted := contract.EncodeConfigure(l.rotation(2, rescue, allGroups...))
	l.holds("the owners' keys", wanted)
	react()
	l.skip(delay)
	react()
	l.accepts("the owners' keys after the delay", wanted)
	l.skip(pauseLength)
	react()
	if held := l.balance(ether, l.domain.Contract); held != "1000" {
		l.Errorf("the contract holds %s", held)
	}
}

// threeGroups checks that two groups cannot cancel a key change that all three have signed, either directly or by
// pausing (B17).
func threeGroups(l *lab) {
	current := l.limited()
	next := current
	next.PayGas++
	two := []*ethkey.PrivateKey{processor, approvers[0], approvers[1]}
	wanted := contract.EncodeConfigure(l.rotation(2, next, allGroups...))
	l.holds("keys of three groups", wanted)
	l.refuses("two take them back", "NeedsAllGroups", 0, contract.EncodeConfigure(l.rotation(2, current, two...)))
	l.refuses("three take them back", "", 0, contract.EncodeConfigure(l.rotation(2, current, allGroups...)))
	l.accepts("pause", l.guard(ledger.EmergencyPause, two...))
	if w, err := l.client(nil).PendingCalls(l.Context()); err != nil || len(w.Sets) != 1 || !w.Sets[0].Unanimous {
		l.Errorf("after a pause: %+v, %v", w, err)
	}
	l.skip(pauseLength)
	if e := l.accepts("after the delay", wanted); e == nil {
		l.Fatal("the keys wait again")
	}
	l.refuses("two groups afterwards", "", 0, contract.EncodeConfigure(l.rotation(3, current, two...)))
}

// waitingOrders checks that every delayed call can be listed for as long as it is pending.
func waitingOrders(l *lab) {
	current := l.limited()
	expect := func(when string, payments []uint64, sets int) contract.PendingCalls {
		l.Helper()
		w, err := l.client(nil).PendingCalls(l.Context())
		var ids []block.Hash
		for _, h := range w.Payments {
			ids = append(ids, h.Payout)
		}
		if err != nil || !slices.Equal(ids, payoutIDs(payments...)) || len(w.Sets) != sets {
			l.Fatalf("%s: %+v, %v", when, w, err)
		}
		return w
	}
	expect("at first", nil, 0)
	l.holds("a payment", l.good(1, ether, fresh, 200))
	l.holds("a second one", l.good(2, ether, fresh, 300))
	next := current
	next.PayGas++
	order := l.rotation(2, next, processor, listeners[0], listeners[1])
	l.holds("keys", contract.EncodeConfigure(order))
	w := expect("three signed calls", []uint64{1, 2}, 1)
	if h := w.Payments[1]; h.To != fresh || h.Amount != chain.NewAmount(300) || w.Sets[0].Sets != next.Hash() {
		l.Errorf("%+v", w)
	}
	l.skip(delay)
	l.pay(1, ether, fresh, 200)
	expect("one is paid", []uint64{2}, 1)
	l.accepts("stop", l.guard(ledger.EmergencyStop, processor))
	expect("stopped", nil, 1)
	l.holds("a third one", l.good(3, ether, fresh, 400))
	l.accepts("take back", contract.EncodeConfigure(l.rotation(2, current, processor, approvers[0], approvers[1])))
	expect("taken back", []uint64{3}, 0)
	l.holds("another amount for its number", l.good(3, ether, fresh, 500))
	l.pay(3, ether, l.domain.Contract, 0)
	expect("ended by another call", nil, 0)
	l.holds("keys again", contract.EncodeConfigure(l.rotation(3, next, processor, listeners[0], listeners[1])))
	l.holds("a fourth payment", l.good(4, ether, fresh, 400))
	l.accepts("pause", l.guard(ledger.EmergencyPause, processor))
	expect("paused", []uint64{4}, 0)
}

// closedToDeposits checks that the contract can be closed to deposits by a delayed settings change (B21).
func closedToDeposits(l *lab) {
	next := l.limited()
	next.Closed = true
	order := contract.EncodeConfigure(l.rotation(2, next, processor, listeners[0], listeners[1]))
	l.holds("the end of deposits", order)
	l.skip(delay)
	l.accepts("the same after the delay", order)
	l.refuses("a deposit", "Closed", 5, contract.EncodeDeposit(account, ether, chain.NewAmount(5)))
	if !l.pay(1, ether, fresh, 5) {
		l.Error("a closed contract does not pay")
	}
}
