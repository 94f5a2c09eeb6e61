package statemachine

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// randomTransaction makes nested ranges, writes and rollbacks. It returns a trace of its reads and its access counts.
func randomTransaction(t *testing.T, ctx *chain.Context, seed uint64) string {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	key := func() []byte { // some keys are direct successors of others, and some have the maximum length
		padding := []int{0, 1, merkle.MaxKeyBytes - len(appdef.AppKey(callOf(ctx).app, nil)) - 1}[rng.IntN(3)]
		return append([]byte{byte(rng.IntN(12))}, make([]byte, padding)...)
	}
	var trace strings.Builder
	callOf(ctx).overlay.begin()
	start := callOf(ctx).overlay.accesses
	var step costStep
	step = func(ctx *chain.Context, _ uint64) error {
		fmt.Fprintln(&trace, callOf(ctx).overlay.accesses-start)
		visit := func(k, v []byte) bool {
			fmt.Fprintln(&trace, k[0], len(k), len(v))
			step.repeat(t, ctx, rng.Uint64N(2))
			return rng.IntN(4) > 0
		}
		switch rng.IntN(8) {
		case 0:
			return ctx.Range(key(), nil, visit)
		case 1:
			return ctx.RangeReverse(key(), key(), visit)
		case 2:
			_ = ctx.Try(func() error { return cmp.Or(step(ctx, 0), step(ctx, 0), errGiveUp) })
			return nil
		case 3, 4:
			return ctx.Delete(key())
		}
		return ctx.Set(key(), bytes.Repeat([]byte{1}, 700*rng.IntN(4)))
	}
	step.repeat(t, ctx, 20)
	return trace.String()
}

// Only the leader executes the transactions that it rejects, so they must not affect later reads or access counts.
func TestRejectedTransactionsDoNotAffectRanges(t *testing.T) {
	base := merkle.Empty(nil)
	for height := range uint64(100) {
		leader, follower := newCostContext(base), newCostContext(base)
		for i := range uint64(4) {
			seed := 4*height + i
			randomTransaction(t, leader, ^seed)
			callOf(leader).overlay.rollback()
			if got, want := randomTransaction(t, leader, seed), randomTransaction(t, follower, seed); got != want {
				t.Fatalf("seed %d: the leader saw\n%s\nbut the follower saw\n%s", seed, got, want)
			}
		}
		var none costStep
		if base = none.commit(t, leader, 0); base.Root() != none.commit(t, follower, 0).Root() {
			t.Fatalf("block %d: the state roots differ", height)
		}
	}
}

// A range seeks past each run of deleted entries. The cost of a seek must not depend on the length of the bounds.
func TestLongRangeBoundIsNotCopiedBySeeks(t *testing.T) {
	const runs = 200
	ctx := newCostContext(storeJobs(t, 3*runs))
	for i := range uint64(runs) {
		must(t, cmp.Or(rankedJobs.Delete(ctx, 3*i), rankedJobs.Delete(ctx, 3*i+1)))
	}
	bound := bytes.Repeat([]byte{0xff}, 1<<20)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 2 { // the first range finds the runs
		must(t, ctx.Range(nil, bound, func(_, _ []byte) bool { return true }))
	}
	runtime.ReadMemStats(&after)
	if copies := (after.TotalAlloc - before.TotalAlloc) / uint64(len(bound)); copies > runs/2 {
		t.Errorf("two ranges allocated %d times the size of their bound", copies)
	}
}
