package apptest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

func (c *Cluster) rehearse(version string, blocks block.Height) adminapi.Rehearsal {
	c.t.Helper()
	r, err := c.nodes[0].Upgrades.RehearseUpgrade(c.t.Context(), adminapi.RehearsalRequest{Version: version, Blocks: blocks, Force: true})
	if err != nil {
		c.t.Fatalf("rehearse %s: %v", version, err)
	}
	return r
}

// hasDifference reports whether r lists an entry that differs in exactly the given field.
func hasDifference(r adminapi.Rehearsal, prefix, key string, field adminapi.FieldDifference) bool {
	return slices.ContainsFunc(r.Differences, func(d adminapi.RehearsalDifference) bool {
		return d.Prefix == prefix && d.Key == key && slices.Equal(d.Fields, []adminapi.FieldDifference{field})
	})
}

// A rehearsal names the field that a faulty handler or conversion changes, whether or not the map is moved.
func TestRehearsalComparesMaps(t *testing.T) {
	type card struct {
		Owner  chain.PublicKey `json:"owner"`
		Points uint64          `json:"points"`
	}
	type earn struct {
		ID uint64 `json:"id"`
	}
	const entries, rare = 600, 333
	cards := chain.NewMap[uint64, card]("cards")
	club := func(version string, cards *chain.Map[uint64, card], points uint64, more ...chain.Handler) chain.App {
		return newBank(version, append(more, chain.Uses(cards), chain.On("earn", func(ctx *chain.Context, m earn) error {
			c, _, err := cards.Get(ctx, m.ID)
			c.Points += points
			return errors.Join(err, cards.Set(ctx, m.ID, c))
		}))...)
	}
	moved := func(erase func(id uint64) bool) *chain.Map[uint64, card] {
		return chain.MovedMap("cards-2", cards, func(id uint64, c card) (uint64, card) {
			if erase(id) {
				c.Points = 0
			}
			return id, c
		}, nil, chain.NewIndex("points", func(_ uint64, c card) uint64 { return c.Points }))
	}
	indexed := moved(func(uint64) bool { return false })
	one := club("1", cards, 10)
	one.Genesis = func(ctx *chain.Context, _ *chain.Genesis) (err error) {
		for id := uint64(0); id < entries && err == nil; id++ {
			err = cards.Set(ctx, id, card{Account("ann"), 100})
		}
		return err
	}
	unconvertible := moved(func(id uint64) bool { return 1/(id-rare) > 1 }) // panics for the rare card
	synctest.Test(t, func(t *testing.T) {
		c := clusterWith(t, 1, one, club("index", indexed, 10), club("bug", cards, 0), club("bug-and-index", indexed, 0),
			club("lossy", moved(func(uint64) bool { return true }), 10),
			club("rare", moved(func(id uint64) bool { return id == rare }), 10),
			club("drops", unconvertible, 10, chain.OnMigrate("1", func(ctx *chain.Context) error {
				return cards.Delete(ctx, rare)
			})))
		c.Send("ann", earn{1}, earn{entries - 1}) // the rehearsal's only migration step moves the first card
		if r := c.rehearse("index", 100); r.DifferenceCount != 0 || len(r.Warnings) > 0 || len(r.Conversions[0].Examples) == 0 {
			t.Errorf("index: %+v", r)
		}
		for version, name := range map[string]string{"bug": "cards", "bug-and-index": "cards-2"} {
			r := c.rehearse(version, 100)
			if r.DifferenceCount != 2 || !hasDifference(r, name, "1", adminapi.FieldDifference{Path: "points", Current: "110", New: "100"}) {
				t.Errorf("%s: %+v", version, r)
			}
		}
		for version, want := range map[string]int{"lossy": entries, "rare": 1} {
			for _, blocks := range []block.Height{0, 100} {
				r := c.rehearse(version, blocks)
				shown := slices.ContainsFunc(r.Conversions[0].Examples, func(e adminapi.ConversionExample) bool {
					return slices.Contains(e.Fields, adminapi.FieldDifference{Path: "points", Current: "100", New: "0"})
				})
				replayed := 0
				if version == "lossy" && blocks > 0 {
					replayed = 2 // the cards that earn points after their conversion
				}
				if r.DifferenceCount != replayed || r.Conversions[0].Changed != want || !shown {
					t.Errorf("%s, %d blocks: %+v", version, blocks, r)
				}
			}
		}
		if r := c.rehearse("drops", 100); r.DifferenceCount != 1 || r.Differences[0].Key != fmt.Sprint(rare) {
			t.Errorf("drops: %+v", r)
		}
	})
}

// A repair fails on the states from before the damage. The rehearsal must skip those, and still replay later blocks.
func TestRehearsalOfARepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type bonus struct{}
		overpay := chain.On("bonus", func(ctx *chain.Context, _ bonus) error {
			return ctx.Mint(ctx.Sender(), "native", chain.NewAmount(5000))
		})
		c := clusterWith(t, 1, payingBank("1", overpay), payingBank("2", chain.OnMigrate("1", func(ctx *chain.Context) error {
			return ctx.Burn(Account("ann"), "native", chain.NewAmount(4950))
		})))
		_, err := c.nodes[0].Upgrades.RehearseUpgrade(t.Context(), adminapi.RehearsalRequest{Version: "2", Blocks: 100, Force: true})
		if !strings.Contains(fmt.Sprint(err), "insufficient funds") {
			t.Errorf("a migration that fails on the latest state: %v", err)
		}
		c.Send("ann", bonus{})
		for replayed := range 2 {
			r := c.rehearse("2", 100)
			balance := adminapi.FieldDifference{Path: "balances.native", Current: `"6000"`, New: `"1050"`}
			supply := adminapi.FieldDifference{Path: "supply", Current: `"7000"`, New: `"2050"`}
			if r.Transactions != replayed || !strings.Contains(r.Skipped, "insufficient funds") ||
				!hasDifference(r, "accounts", Account("ann").String(), balance) || !hasDifference(r, "assets", "native", supply) {
				t.Errorf("%+v", r)
			}
			c.Send("bob", payment{chain.NewAmount(1)})
		}
	})
}

// The tutorial adds an index in one version and uses it in the next. That must not reject any transaction, however
// large the map is. The rehearsal must warn about a version that does both at once.
func TestAddIndexUnderLiveTraffic(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	newIndex := func() *chain.Index[uint64, uint64, uint64] {
		return chain.NewIndex("amount", func(_, amount uint64) uint64 { return amount })
	}
	movingIndex, finalIndex := newIndex(), newIndex()
	moving := chain.MovedMap("savings-2", savings, func(n, v uint64) (uint64, uint64) { return n, v }, nil, movingIndex)
	version := func(name string, m *chain.Map[uint64, uint64], lookup *chain.Index[uint64, uint64, uint64]) chain.App {
		return bank(name, chain.Handlers{
			chain.Uses(m),
			chain.On("open", func(ctx *chain.Context, o open) (err error) {
				for n := o.From; n < o.To && err == nil; n++ {
					err = m.Set(ctx, n, 100)
				}
				return err
			}),
			chain.On("pay", func(ctx *chain.Context, _ payment) error {
				if lookup != nil {
					if _, err := lookup.Page(ctx, chain.All(), "", 1); err != nil {
						return err
					}
				}
				return m.Set(ctx, uint64(ctx.Height())%*mapEntries, 1)
			}),
		})
	}
	synctest.Test(t, func(t *testing.T) {
		c := clusterWith(t, 3, version("1", savings, nil), version("at-once", moving, movingIndex), version("2", moving, nil),
			version("3", chain.NewMap("savings-2", finalIndex), finalIndex))
		c.fillSavings()
		traffic := c.watch("ann", 0, 1, 2) // fails the test if a payment is rejected
		c.longestWait(traffic)

		for blocks, affected := range map[block.Height]string{1000: "messages of type pay", 0: "any message"} {
			r := c.rehearse("at-once", blocks)
			duration := time.Duration(r.Migration.Millis) * time.Millisecond
			for _, want := range []string{affected, "the index amount of savings-2", "about " + duration.String()} {
				if !strings.Contains(fmt.Sprint(r.Warnings), want) {
					t.Errorf("the warnings %q lack %q", r.Warnings, want)
				}
			}
		}
		if r := c.rehearse("2", 1000); len(r.Warnings)+r.RejectedCount+r.DifferenceCount > 0 || len(r.Migration.Unavailable) != 1 {
			t.Errorf("version 2: %+v", r)
		}

		c.Propose("2")
		c.AwaitVersion("2")
		c.waitFor("the migration has ended", func() bool { return c.nodes[0].State().Migration() == nil })
		if r := c.rehearse("3", 1000); len(r.Warnings)+r.RejectedCount+r.DifferenceCount > 0 {
			t.Errorf("version 3: %+v", r)
		}
		c.Propose("3")
		c.AwaitVersion("3")
		waited := c.longestWait(traffic)
		if t.Logf("%d blocks, longest wait %v", c.nodes[0].State().Height(), waited); waited > maxUpgradePause {
			t.Errorf("a payment waited longer than %v", maxUpgradePause)
		}
	})
}

// If the keys change, a retained index is unavailable only if too many entries share one of its keys.
func TestRehearsalFindsCrowdedIndexKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	indexes := func() []chain.MapIndex[uint64, uint64] {
		return []chain.MapIndex[uint64, uint64]{
			chain.NewIndex("crowded", func(_, _ uint64) bool { return true }),
			chain.NewIndex("spread", func(_, v uint64) uint64 { return v % 2 }),
		}
	}
	old := chain.NewMap("lots", indexes()...)
	moved := chain.MovedMap("lots-2", old, func(n, v uint64) (uint64, uint64) { return ^n, v },
		func(n uint64) (uint64, bool) { return ^n, true }, indexes()...)
	one := newBank("1", chain.Uses(old))
	one.Genesis = func(ctx *chain.Context, _ *chain.Genesis) (err error) {
		for n := uint64(0); n < 2001 && err == nil; n++ { // one more than a range can sort
			err = old.Set(ctx, n, n)
		}
		return err
	}
	synctest.Test(t, func(t *testing.T) {
		got := clusterWith(t, 1, one, newBank("2", chain.Uses(moved))).rehearse("2", 0).Migration.Unavailable
		if want := []string{"the keys of lots-2", "the index crowded of lots-2"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
