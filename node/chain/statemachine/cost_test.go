package statemachine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

var (
	jobsByRank = chain.NewIndex("rank", func(_, rank uint64) uint64 { return rank })
	rankedJobs = chain.NewMap("jobs", jobsByRank)
)

// costStep is the body of a handler's loop. i counts the iterations from 0.
type costStep func(ctx *chain.Context, i uint64) error

func newCostContext(base *merkle.Map) *chain.Context {
	ctx := (&callContext{overlay: newOverlay(base), app: "app"}).public()
	callOf(ctx).overlay.begin()
	return ctx
}

func (step costStep) repeat(tb testing.TB, ctx *chain.Context, n uint64) {
	tb.Helper()
	for i := range n {
		if err := step(ctx, i); err != nil {
			tb.Fatal(err)
		}
	}
}

// commit returns the state after n steps.
func (step costStep) commit(tb testing.TB, ctx *chain.Context, n uint64) *merkle.Map {
	tb.Helper()
	step.repeat(tb, ctx, n)
	tree, _, err := callOf(ctx).overlay.commit()
	if err != nil {
		tb.Fatal(err)
	}
	return tree
}

func storeJobs(tb testing.TB, n uint64) *merkle.Map {
	tb.Helper()
	push := costStep(func(ctx *chain.Context, i uint64) error { return rankedJobs.Set(ctx, i, i*7919%n) })
	return push.commit(tb, newCostContext(merkle.Empty(nil)), n)
}

// queuePatterns returns loops whose ranges start with more and more deleted or rolled-back entries.
func queuePatterns() map[string]costStep {
	const unused = uint64(1 << 32) // above the keys of storeJobs
	pop := func(each func(chain.Reader, chain.Span, func(_, _ uint64) (bool, error)) error, s chain.Span) costStep {
		return func(ctx *chain.Context, _ uint64) error {
			return each(ctx, s, func(id, _ uint64) (bool, error) { return false, rankedJobs.Delete(ctx, id) })
		}
	}
	first, last := pop(rankedJobs.Range, chain.All()), pop(rankedJobs.Range, chain.All().Reverse())
	return map[string]costStep{
		"first":          first,
		"last":           last,
		"first of index": pop(jobsByRank.Range, chain.All()),
		"last of index":  pop(jobsByRank.Range, chain.All().Reverse()),
		"push and pop": func(ctx *chain.Context, i uint64) error {
			return cmp.Or(rankedJobs.Set(ctx, unused+i, 0), last(ctx, i))
		},
		"rolled back": func(ctx *chain.Context, i uint64) error {
			_ = ctx.Try(func() error {
				return cmp.Or(rankedJobs.Set(ctx, unused+i, 0), last(ctx, i), last(ctx, i), errGiveUp)
			})
			return last(ctx, i)
		},
	}
}

// The test counts allocations instead of time. A range allocates for every entry that it examines.
func TestQueuesRunInLinearTime(t *testing.T) {
	const few, many = 250, 1000
	base := storeJobs(t, 2*many)
	for name, step := range queuePatterns() {
		cost := func(n uint64) float64 {
			return testing.AllocsPerRun(1, func() { step.repeat(t, newCostContext(base), n) })
		}
		if ratio := cost(many) / cost(few); ratio > 5 {
			t.Errorf("%s: %d steps cost %.1f times as much as %d", name, many, ratio, few)
		}
	}
}

func BenchmarkQueue(b *testing.B) {
	base := storeJobs(b, 20_000)
	for name, step := range queuePatterns() {
		for _, n := range []uint64{4000, 16_000} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				for b.Loop() {
					step.repeat(b, newCostContext(base), n)
				}
			})
		}
	}
}

// inflateAccount gives account i the maximum number of holdings, less one.
func inflateAccount(ctx *chain.Context, i uint64) error {
	cell, err := callOf(ctx).overlay.account(inflatedAccount(i))
	if err != nil {
		return err
	}
	for asset := range appdef.MaxHoldings - 1 {
		callOf(ctx).overlay.mutableAccount(cell).setBalance(fmt.Sprintf("z%05d", asset), chain.NewAmount(1))
	}
	return nil
}

func inflatedAccount(i uint64) chain.PublicKey { return chain.PublicKey{9, 9, byte(i)} }

func readInflatedAccount(ctx *chain.Context, i uint64) error {
	_, err := ctx.Balance(inflatedAccount(i), chain.NativeAsset)
	return err
}

// A leader has cached what its rejected transactions read, and a follower has not. Both must count the same accesses.
func TestReadsAreChargedBySize(t *testing.T) {
	const accounts, sizeAccesses = 6, 50
	key, large := []byte("k"), make([]byte, sizeAccesses*readBytesPerAccess)
	base := costStep(func(ctx *chain.Context, i uint64) error {
		return cmp.Or(ctx.Set(key, large), inflateAccount(ctx, i))
	}).commit(t, newCostContext(merkle.Empty(nil)), accounts)
	get := func(key []byte) costStep {
		return func(ctx *chain.Context, _ uint64) error {
			_, _, err := ctx.Get(key)
			return err
		}
	}
	scan := func(ctx *chain.Context, _ uint64) error {
		return ctx.Range(nil, nil, func(_, _ []byte) bool { return true })
	}
	for name, tt := range map[string]struct {
		step  costStep
		steps uint64
		want  int
	}{
		"a large value": {get(key), 2, 2 * (1 + sizeAccesses)},
		"a large key":   {get(large), 1, 1 + sizeAccesses},
		"a range":       {scan, 1, 2 + sizeAccesses},
		"a deletion":    {func(ctx *chain.Context, _ uint64) error { return ctx.Delete(key) }, 1, 1 + sizeAccesses},
		"one account":   {func(ctx *chain.Context, _ uint64) error { return readInflatedAccount(ctx, 0) }, 100, 100},
		"four accounts": {readInflatedAccount, 4, 4},
		"six accounts":  {readInflatedAccount, 6, 6 + 2*((appdef.MaxHoldings-1)/holdingsPerAccess)},
	} {
		ctx := newCostContext(base)
		for _, cache := range []string{"cold", "warm"} {
			before := callOf(ctx).overlay.accesses
			tt.step.repeat(t, ctx, tt.steps)
			if got := callOf(ctx).overlay.accesses - before; got != tt.want {
				t.Errorf("%s, %s cache: %d accesses, want %d", name, cache, got, tt.want)
			}
			callOf(ctx).overlay.rollback()
		}
	}
}

// BenchmarkWorstTransaction repeats an expensive operation until the default access or event limit ends the
// transaction. The state is in memory, so the results exclude disk reads.
func BenchmarkWorstTransaction(b *testing.B) {
	const longKey = 500
	numbers := chain.NewValue[[]uint16]("numbers")
	deepKey := func(i uint64) []byte { return bytes.Repeat([]byte{'d'}, int(i)+1) }
	stop := func(_, _ []byte) bool { return false }
	var nest costStep
	nest = func(ctx *chain.Context, i uint64) error { return ctx.Try(func() error { return nest(ctx, i) }) }
	for name, tt := range map[string]struct {
		prepare costStep
		entries uint64
		step    costStep
	}{
		"writes": {step: func(ctx *chain.Context, i uint64) error {
			return cmp.Or(ctx.Set(binary.LittleEndian.AppendUint64(nil, i), nil), ctx.Range(nil, nil, stop))
		}},
		"nested Try": {step: nest},
		"timers": {step: func(ctx *chain.Context, _ uint64) error {
			_, err := ctx.Schedule(time.Time{}, struct{}{})
			return err
		}},
		"large values": {
			func(ctx *chain.Context, _ uint64) error { return numbers.Set(ctx, make([]uint16, 500_000)) }, 1,
			func(ctx *chain.Context, _ uint64) error {
				_, err := numbers.Get(ctx)
				return err
			},
		},
		"deep tree": { // every nibble of the longest key is a branch
			func(ctx *chain.Context, i uint64) error {
				return cmp.Or(ctx.Set(append(deepKey(i), 'a'), nil), ctx.Set(append(deepKey(i), 'A'), nil))
			}, longKey,
			func(ctx *chain.Context, _ uint64) error { return ctx.RangeReverse(nil, nil, stop) },
		},
		"large accounts": {inflateAccount, 110, readInflatedAccount},
		"new holdings": {inflateAccount, 1, func(ctx *chain.Context, _ uint64) error {
			account, one := inflatedAccount(0), chain.NewAmount(1)
			return cmp.Or(ctx.Mint(account, "a", one), ctx.Burn(account, "a", one))
		}},
	} {
		b.Run(name, func(b *testing.B) {
			ws := newWallets(1)
			app := newTryApp(func(ctx *chain.Context, _ int64) (err error) {
				for i := uint64(0); err == nil; i++ {
					err = tt.step(ctx, i)
				}
				return err
			})
			e, s := newChain(b, testGenesis(ws), app)
			s.tree = tt.prepare.commit(b, (&callContext{overlay: newOverlay(s.tree), app: app.Name}).public(),
				tt.entries)
			for b.Loop() {
				_, _, results := mustBuild(b, e, s, mustParse(b, e, scriptTx(ws[0], 0, 0))...)
				if reason := fmt.Sprint(results[0].Err); !strings.Contains(reason, "state accesses") &&
					!strings.Contains(reason, "events exceed the limit") {
					b.Fatalf("the transaction did not reach a limit: %s", reason)
				}
			}
		})
	}
}
