package ledger

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// rollbackModel runs keyed orders on a chain that is rolled back at random, against a contract that is not.
type rollbackModel struct {
	*rolledBack
	rand   *rand.Rand
	states []*State             // the current chain's states, to which it can be rolled back
	calls  []Event              // every call that was ever signed, as the event that it would emit
	events []Event              // the contract's events
	ended  map[block.Hash]Event // the contract's event for each payout id that it has completed
	log    []string
}

const modelOrders = 5

func (m *rollbackModel) check(ok bool, format string, args ...any) {
	m.Helper()
	if !ok {
		m.Fatalf("%s after:\n%s", fmt.Sprintf(format, args...), strings.Join(m.log, "\n"))
	}
}

func (m *rollbackModel) record(order int) (block.Hash, *Payout) {
	m.Helper()
	id := testDomain.KeyedID(m.user.pub, fmt.Sprint(order), 0)
	r, err := m.s.Payout("eth", id)
	m.check(err == nil, "%v", err)
	return id, r
}

// submit sends an order, and cancels its key if a client would.
func (m *rollbackModel) submit(order int, changed bool) {
	w := withdrawal("eth", ethsig.Address{9}, "ETH", uint64(100*(order+1)))
	if changed {
		w.To[0]++
	}
	_, before := m.record(order)
	m.key = fmt.Sprint(order)
	code := m.send(w)
	m.log = append(m.log, fmt.Sprintf("order %d, changed %t: %q", order, changed, code))
	if strings.HasSuffix(code, "!") && m.send(map[string]any{"type": chain.Noop}) == "" {
		m.check(!before.paid(), "a paid order was canceled")
	}
}

func (m *rollbackModel) emit(e Event) {
	e.ID = uint64(len(m.events) + 1)
	m.events = append(m.events, e)
	m.log = append(m.log, fmt.Sprintf("contract: %s %.4s, %s, paid %t", e.Kind, e.Payout, e.Amount, e.Paid))
}

func (m *rollbackModel) attestNext() bool {
	n := int(m.bridge().Events)
	if n < len(m.events) {
		m.log = append(m.log, fmt.Sprint("attest ", n+1))
		m.attest(m.events[n])
	}
	return n < len(m.events)
}

func (m *rollbackModel) open() []Withdrawal {
	open, err := m.s.Withdrawals("eth", 0, modelOrders)
	m.check(err == nil, "%v", err)
	return open
}

func (m *rollbackModel) step() {
	order := m.rand.IntN(modelOrders)
	switch n := m.rand.IntN(20); {
	case n < 6:
		m.submit(order, m.rand.IntN(10) == 0)
		for _, w := range m.open() {
			m.calls = append(m.calls, m.end(0, w.ID, true))
		}
	case n < 10 && len(m.calls) > 0:
		e := pick(m.rand, m.calls)
		if _, ended := m.ended[e.Payout]; !ended {
			e.Paid, e.Payer = m.rand.IntN(5) > 0, m.done.Payer
			m.ended[e.Payout] = e
			m.emit(e)
		}
	case n < 14:
		for range 3 {
			m.attestNext()
		}
	case n == 14:
		m.emit(deposit(0, m.user.pub, ethsig.Address{}, 300))
	case n == 15:
		change := m.change(m.bridge().KeysVersion + 1)
		change.Bridges[0].Assets[0].Fee = chain.NewAmount(m.rand.Uint64N(9))
		change.Bridges[0].Assets[0].MinWithdraw = chain.NewAmount(10)
		m.log = append(m.log, fmt.Sprint("fee ", change.Bridges[0].Assets[0].Fee))
		m.wantRejection("fee", m.rotate(change, allGroups()...), "")
	case n < 18:
		var vote ResolveMessage
		for i := range modelOrders {
			if id, r := m.record(i); r.unmatched() && i != order {
				vote.Burn = append(vote.Burn, Burn{Account: m.user.pub, Asset: "ETH", Amount: r.Event.Amount})
				vote.Settle = append(vote.Settle, id)
			}
		}
		before := m.s
		if m.resolve(vote) != "" { // the account cannot cover the burn
			m.s = before
		}
		m.log = append(m.log, fmt.Sprintf("resolve %.4s: %t", vote.Settle, m.s != before))
	default:
		m.states = m.states[:1+m.rand.IntN(len(m.states))]
		m.s = m.states[len(m.states)-1]
		m.log = append(m.log, fmt.Sprint("roll back to block ", m.s.Height()))
	}
	m.states = append(m.states, m.s)
	m.log = append(m.log, fmt.Sprint("  height ", m.s.Height()))
}

// verify checks each order's outcome against the contract, and that the shortfall is exactly the unmatched payments.
func (m *rollbackModel) verify() {
	listed, errList := m.s.UnmatchedPayouts("eth")
	supply, err := m.s.Supply("ETH")
	m.check(errors.Join(errList, err) == nil, "%v", errors.Join(errList, err))
	funds := m.bridge().Funds[0]
	var open, missing chain.Amount
	for _, w := range m.open() {
		open = saturatingAdd(open, w.Amount)
	}
	for order := range modelOrders {
		id, r := m.record(order)
		m.check(r.unmatched() == slices.Contains(listed, id), "order %d is listed incorrectly", order)
		if r.unmatched() {
			missing = saturatingAdd(missing, r.Event.Amount)
		}
		result, err := m.s.WithdrawalResult("eth", r.Withdrawal)
		m.check(err == nil && (result != nil) == (r.Withdrawal != 0 && r.Event != nil), "order %d: %v", order, err)
		m.check(result == nil || (result.Outcome != OutcomeReturned) == m.ended[id].Paid, "order %d: outcome", order)
	}
	m.check(open == funds.Open, "open is %s, want %s", funds.Open, open)
	m.check(saturatingAdd(supply, open) == saturatingAdd(funds.Held, missing),
		"accounts %s, open %s, held %s, unmatched %s", supply, open, funds.Held, missing)
}

// Whatever the order of rollbacks, repeats, events, fee changes and resolutions, each payment is either debited exactly
// once, or reported as unmatched and as a shortfall (PROTOCOL B24 to B26).
func TestRandomRollbacks(t *testing.T) {
	for seed := range uint64(10) {
		r := newRolledBack(t, 0, 0)
		m := &rollbackModel{
			rolledBack: r, rand: rand.New(rand.NewPCG(seed, 0)), states: []*State{r.s}, ended: map[block.Hash]Event{},
		}
		m.emit(deposit(1, r.user.pub, ethsig.Address{}, 1000))
		// The model does not track the balance of the contract, so it must be able to pay every order.
		m.emit(deposit(0, newEVMWallet(2).pub, ethsig.Address{}, 10_000))
		for range 60 {
			m.step()
			m.verify()
		}
		for m.attestNext() {
			m.verify()
		}
		for order := range modelOrders {
			m.submit(order, false)
			m.verify()
		}
	}
}
