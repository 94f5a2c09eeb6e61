package statemachine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// store is a message that writes Count values of Bytes bytes each.
type store struct {
	Count uint64 `json:"count"`
	Bytes uint64 `json:"bytes"`
}

func executeStore(ctx *chain.Context, m store) (err error) {
	for i := uint64(0); i < m.Count && err == nil; i++ {
		err = ctx.Set(fmt.Append(nil, ctx.TxHash(), i), make([]byte, m.Bytes))
	}
	return err
}

// The limit on the bytes that a transaction writes includes its last write.
func TestWrittenBytesAreBounded(t *testing.T) {
	l := newTimedChain(t, newSchedulerApp("a", chain.On("store", executeStore)))
	l.send(store{9, 1e6})
	if size := l.state.ResultBytes(); size < 9e6 || size > 9.1e6 {
		t.Errorf("the result has %d bytes", size)
	}
	for _, m := range []any{store{10, 1e6}, store{200, 1e6}, plan{Text: strings.Repeat("x", 8000), Count: 1300}} {
		if _, results := l.after(0, l.tx(m)); !strings.Contains(fmt.Sprint(results[0].Err), "bytes written") {
			t.Errorf("%.40v: %+v", m, results[0])
		}
	}
}

// An account is stored as a single entry, so paying an account with many assets causes a large write. Anybody can
// inflate another account, so these writes count toward a transaction's access limit only if it touches many such
// accounts.
func TestLargeAccountsCountAsWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const accounts, assets = 12, 6000 // 400 kB each
	mint := chain.On("mint", func(ctx *chain.Context, m store) (err error) {
		owner := newWallet(1 + int(m.Count)).pub
		for n := uint64(0); n < m.Bytes && err == nil; n++ {
			err = ctx.Mint(owner, fmt.Sprintf("%064d", n), chain.NewAmount(1))
		}
		return err
	})
	pay := chain.On("pay", func(ctx *chain.Context, f fill) (err error) {
		for n := f.From; n < f.To && err == nil; n++ {
			err = ctx.Mint(newWallet(1+int(n)).pub, "gold", chain.NewAmount(1))
		}
		return err
	})
	l := newTimedChain(t, newSchedulerApp("a", mint, pay))
	for n := range uint64(accounts) {
		l.send(store{n, assets})
	}
	const read, write = assets / holdingsPerAccess, assets * 67 / bytesPerAccess // 8 reads and 10 writes are free
	for paid, want := range map[uint64]int{8: 8, 10: 10 + 2*read, accounts: accounts + 4*read + 2*write} {
		parent := l.state
		b, _ := l.after(0, l.tx(fill{0, paid}))
		rec, err := l.leader.Record(parent, b)
		must(t, err)
		if used := rec.Usage()[0].Used; used != want {
			t.Errorf("%d accounts: %d accesses, want %d", paid, used, want)
		}
	}
	l.spec.Growth = growthBudget(300_000)
	if _, results := l.after(0, l.tx(fill{0, 1})); results[0].Outcome != OutcomeRejected {
		t.Errorf("the limit of growth does not count the account: %+v", results[0])
	}
}

// growthBudget is a fake growth limit. Its value is the number of bytes that remain.
type growthBudget int

func (b growthBudget) Admits(bytes, held int) bool { return bytes+held <= int(b) }

// The growth limit rejects a small transaction that writes a lot of state, just as it rejects a large transaction. The
// rejected transaction has no effect.
func TestGrowthCountsWhatATransactionWrites(t *testing.T) {
	l := newTimedChain(t, newSchedulerApp("a", chain.On("store", executeStore)))
	l.spec.Growth = growthBudget(1e6)
	heavy := `{"type":"store","count":6,"bytes":100000}`
	txs := mustParse(t, l.leader, l.user.messages(0, 0, heavy), l.user.messages(1, 0, heavy),
		l.user.messages(1, 0, `{"type":"store","count":1,"bytes":1000}`))
	_, results := l.after(0, txs...)
	if results[0].Outcome != OutcomeIncluded || results[1].Err == nil || results[1].Err.Kind != GrowthLimit ||
		results[2].Outcome != OutcomeIncluded || l.state.ResultBytes() > 610_000 {
		t.Errorf("%+v, %d bytes", results, l.state.ResultBytes())
	}
}

// Scheduled messages that exceed the growth limit are postponed. Each block spends little effort on them, and they do
// not delay client transactions.
func TestScheduledWithoutRoomIsPostponed(t *testing.T) {
	executed := 0
	heavy := chain.OnTime("heavy", func(ctx *chain.Context, _ stop) error {
		executed++
		return executeStore(ctx, store{1, 600_000})
	})
	many := chain.On("many", func(ctx *chain.Context, f fill) (err error) {
		for n := f.From; n < f.To && err == nil; n++ {
			_, err = ctx.Schedule(ctx.Time(), map[string]any{"type": "heavy", "timer": 0})
		}
		return err
	})
	l := newTimedChain(t, newSchedulerApp("a", heavy, many))
	l.send(fill{0, 2 * maxScheduled})
	l.spec.Growth = growthBudget(100_000)
	_, results := l.after(time.Second, l.tx(plan{In: 1e6}))
	p, err := l.state.Postponed()
	if err != nil || results[0].Outcome != OutcomeIncluded || p.Count != maxScheduled || executed != 2 {
		t.Errorf("%+v, %+v, %d executed, %v", results[0], p, executed, err)
	}
}
