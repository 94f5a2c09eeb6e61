package statemachine

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Range and RangeReverse return the same entries as a sorted Go map after any sequence of writes, reads and rollbacks,
// including writes made during the iteration.
func TestRangeAgainstNaiveMap(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 7))
		key := func() string {
			k := make([]byte, 1+rng.IntN(3))
			for i := range k {
				k[i] = "\x00\x01a\xff"[rng.IntN(4)]
			}
			return string(k)
		}
		want := map[string]string{}
		changes := []merkle.Change{
			{Key: appdef.AppKey("ap", []byte("k")), Value: []byte("another App's")},
			{Key: appdef.AppKey("app2", []byte("k")), Value: []byte("another App's")},
		}
		for range rng.IntN(100) {
			k, v := key(), fmt.Sprint(rng.IntN(100))
			if _, twice := want[k]; !twice {
				want[k] = v
				changes = append(changes, merkle.Change{Key: appdef.AppKey("app", []byte(k)), Value: []byte(v)})
			}
		}
		base, err := merkle.Empty(nil).Update(changes)
		if err != nil {
			t.Fatal(err)
		}
		ctx := (&callContext{overlay: newOverlay(base), app: "app"}).public()
		change := func(k string) {
			t.Helper()
			if rng.IntN(3) == 0 {
				err = ctx.Delete([]byte(k))
				delete(want, k)
			} else {
				v := fmt.Sprint(rng.IntN(100))
				err = ctx.Set([]byte(k), []byte(v))
				want[k] = v
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for range 20 {
			callOf(ctx).overlay.begin()
			before := maps.Clone(want)
			for range rng.IntN(6) {
				change(key())
			}
			if _, _, err := ctx.Get([]byte(key())); err != nil {
				t.Fatal(err)
			}
			var from, to []byte
			if rng.IntN(3) > 0 {
				from = []byte(key())
			}
			if rng.IntN(3) > 0 {
				to = []byte(key())
			}
			last, stopAfter, changing := "", 1+rng.IntN(20), rng.IntN(2) == 0
			back, walk := rng.IntN(2) == 0, ctx.Range
			if back {
				last, walk = "\xff\xff\xff\xff", ctx.RangeReverse
			}
			next := func() (string, bool) { // the first key after last
				keys := slices.Sorted(maps.Keys(want))
				if back {
					slices.Reverse(keys)
				}
				for _, k := range keys {
					if k >= string(from) && k != last && k < last == back && (to == nil || k < string(to)) {
						return k, true
					}
				}
				return "", false
			}
			if err := walk(from, to, func(k, v []byte) bool {
				expected, ok := next()
				if !ok || expected != string(k) || want[expected] != string(v) {
					t.Fatalf("seed %d: Range(%q, %q) gives %q=%q after %q, want %q=%q", seed, from, to, k, v, last,
						expected, want[expected])
				}
				last = expected
				k[0], v = 'x', append(v[:0], 'x') // must not affect the state
				_ = v
				if changing {
					change(key())
					_ = ctx.Try(func() error { // a nested range sees a deletion that is then rolled back
						return cmp.Or(ctx.Delete([]byte(key())),
							ctx.Range([]byte(key()), nil, func(_, _ []byte) bool { return false }), errGiveUp)
					})
				}
				stopAfter--
				return stopAfter > 0
			}); err != nil {
				t.Fatal(err)
			}
			if left, ok := next(); ok && stopAfter > 0 {
				t.Fatalf("seed %d: Range(%q, %q) ends before %q", seed, from, to, left)
			}
			if rng.IntN(3) == 0 {
				callOf(ctx).overlay.rollback()
				want = before
			}
		}
	}
}
