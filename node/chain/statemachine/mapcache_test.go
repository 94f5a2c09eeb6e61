package statemachine

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

func emptyContext() *chain.Context {
	return (&callContext{overlay: newOverlay(merkle.Empty(nil)), app: "test"}).public()
}

func TestDecodedValuesShareNoMemory(t *testing.T) {
	ctx, list := emptyContext(), chain.NewValue[[]int]("list")
	if err := list.Set(ctx, []int{1}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		got, err := list.Get(ctx)
		if err != nil || got[0] != 1 {
			t.Fatalf("Get = %v, %v, want [1]", got, err)
		}
		got[0]++
	}
}

// uncachedString is a string that a Map does not cache, because it has its own unmarshaler.
type uncachedString string

func (s *uncachedString) UnmarshalText(text []byte) error {
	*s = uncachedString(text)
	return nil
}

// traceValue writes, reads and rolls back a Value, and returns the results and access counts of the reads.
func traceValue[S ~string](t *testing.T) (log []string) {
	t.Helper()
	const tooLargeToCache = 8 << 10
	v := chain.NewValue[S]("v")
	ctx := emptyContext()
	read := func() {
		got, err := v.Get(ctx)
		log = append(log, fmt.Sprint(got, err, callOf(ctx).overlay.accesses))
	}
	for i, size := range []int{1, 2, 2 * readBytesPerAccess, tooLargeToCache, 1} {
		callOf(ctx).overlay.begin()
		if err := v.Set(ctx, S(strings.Repeat("x", size))); err != nil {
			t.Fatal(err)
		}
		read()
		if i%2 == 1 {
			callOf(ctx).overlay.rollback()
		}
		read()
	}
	return log
}

// A Map must return the same values and charge the same accesses with and without its cache, even after a rollback.
func TestValueCacheChangesNoResult(t *testing.T) {
	if got, want := traceValue[string](t), traceValue[uncachedString](t); !reflect.DeepEqual(got, want) {
		t.Errorf("with the cache: %q\nwithout: %q", got, want)
	}
}

func TestValueCacheWithConcurrentReaders(t *testing.T) {
	v := chain.NewValue[[2]int]("v")
	var wg sync.WaitGroup
	for i := range 4 {
		ctx, want := emptyContext(), [2]int{i, -i}
		if err := v.Set(ctx, want); err != nil {
			t.Error(err)
		}
		wg.Go(func() {
			for range 1000 {
				if got, err := v.Get(ctx); got != want || err != nil {
					t.Errorf("Get = %v, %v, want %v", got, err, want)
					return
				}
			}
		})
	}
	wg.Wait()
}

// scribbler overwrites the JSON that it is decoded from.
type scribbler string

func (s *scribbler) UnmarshalText(text []byte) error {
	*s = scribbler(text)
	clear(text)
	return nil
}

// A Map reads the stored JSON without copying it, so it relies on the decoder to pass a copy to the App.
func TestUnmarshalerCannotModifyState(t *testing.T) {
	ctx, v := emptyContext(), chain.NewValue[scribbler]("v")
	if err := v.Set(ctx, "stored"); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got, err := v.Get(ctx); got != "stored" || err != nil {
			t.Fatalf("Get = %q, %v", got, err)
		}
	}
}
