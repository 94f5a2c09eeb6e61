package statemachine

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// tier is an enum whose zero value cannot be decoded.
type tier string

func (t *tier) UnmarshalText(text []byte) error {
	if *t = tier(text); *t != "basic" && *t != "gold" {
		return fmt.Errorf("unknown tier %q", text)
	}
	return nil
}

// grade is an enum whose zero value cannot be encoded.
type grade uint8

func (g grade) MarshalText() ([]byte, error) {
	if g == 0 {
		return nil, errors.New("unknown grade 0")
	}
	return []byte{'A'}, nil
}

// Version b adds an enum field to entries that were stored without it.
func TestVersionMustReadBackWhatItWrites(t *testing.T) {
	type tiered struct {
		lock
		Tier tier `json:"tier"`
	}
	type graded struct {
		lock
		Grade grade `json:"grade"`
	}
	type fixed struct {
		lock
		Tier  tier  `json:"tier,omitzero"`
		Grade grade `json:"grade,omitzero"`
	}
	refused := func(want string, next func(old *chain.Map[uint64, lock]) chain.Handler) {
		t.Helper()
		l := lockChain(t, 3, next)
		_, err := l.leader.TryMigrate(t.Context(), l.state, "b")
		text := fmt.Sprint(err)
		if !errors.Is(err, chain.ErrMapChanged) || !strings.Contains(text, want) || !strings.Contains(text, "locks") ||
			!strings.Contains(text, "omitzero") || strings.Contains(text, "MovedMap") {
			t.Errorf("%s: got %v", want, err)
		}
	}
	refused("unknown tier", func(*chain.Map[uint64, lock]) chain.Handler {
		return chain.Uses(chain.NewMap("locks", byAmount(func(l tiered) uint32 { return l.Amount })))
	})
	refused("unknown grade", func(*chain.Map[uint64, lock]) chain.Handler {
		return chain.Uses(chain.NewMap("locks", byAmount(func(l graded) uint32 { return l.Amount })))
	})
	moved := lockChain(t, 3, func(old *chain.Map[uint64, lock]) chain.Handler {
		convert := func(n uint64, l lock) (uint64, tiered) { return n, tiered{lock: l} }
		return chain.Uses(chain.MovedMap("locks-2", old, convert, nil))
	})
	_, err := moved.leader.TryMigrate(t.Context(), moved.state, "b")
	if !strings.Contains(fmt.Sprint(err), "omitzero") {
		t.Errorf("a conversion that leaves the field empty: got %v", err)
	}

	// With the fix that the error message advises, an old entry can be updated repeatedly.
	locks := chain.NewMap("locks", byAmount(func(l fixed) uint32 { return l.Amount }))
	l := lockChain(t, 3, func(*chain.Map[uint64, lock]) chain.Handler { return chain.Uses(locks) })
	must(t, l.leader.CheckState(t.Context(), l.state, "b"))
	ctx := (&callContext{overlay: newOverlay(l.state.tree), app: "diary"}).public()
	for range 2 {
		v, _, err := locks.Get(ctx, 1)
		must(t, err)
		must(t, locks.Set(ctx, 1, v))
	}
}
