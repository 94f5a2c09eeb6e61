package apptest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// The longest strings that fit the documented limits of 150 and 164 bytes.
const longestMapKey, longestIndexKey = 148, 162

func longestName(letter string) string { return strings.Repeat(letter, codec.MaxNameBytes) }

type reserve struct {
	Seat  string `json:"seat"`
	Guest string `json:"guest"`
}

type reserveLater reserve

func newReservations(version string, guests *chain.Map[string, string]) chain.App {
	app := newBank(version, chain.Uses(guests),
		chain.On("reserve", func(ctx *chain.Context, m reserve) error { return guests.Set(ctx, m.Seat, m.Guest) }),
		chain.On("reserve_later", func(ctx *chain.Context, m reserveLater) error {
			_, err := ctx.Schedule(ctx.Time().Add(time.Minute), reserve(m))
			return err
		}))
	app.Name = longestName("a")
	return app
}

// No key that a map accepts can stall a migration to the longest names and the longest index key.
func TestLongestKeyFitsALaterIndex(t *testing.T) {
	for filler, encodedBytes := range map[string]int{"x": 1, "\x00": 2, "é": 2} {
		t.Run(fmt.Sprintf("%+q", filler), func(t *testing.T) {
			seat := strings.Repeat(filler, longestMapKey/encodedBytes)
			guest := strings.Repeat(filler, longestIndexKey/encodedBytes)
			scheduledSeat := strings.Repeat("s", longestMapKey)
			old := chain.NewMap[string, string]("m")
			c := New(t, newReservations("1", old), Options{})
			wantRefusal := func(m reserve, want string) {
				t.Helper()
				if r := c.Rejection("ann", m); r.Code != "bad_entry_size" || !strings.Contains(r.Message, want) {
					t.Errorf("got %+v, want %q", r, want)
				}
			}
			c.Send("ann", reserve{seat, guest}, reserveLater{scheduledSeat, guest})
			wantRefusal(reserve{Seat: seat + "x"}, "the key has 151 bytes, and the limit is 150")

			type descending struct {
				Guest string `order:"desc"`
			}
			byGuest := chain.NewIndex(longestName("i"), func(_, guest string) descending { return descending{guest} })
			keep := func(seat, guest string) (string, string) { return seat, guest }
			c.Upgrade(newReservations("2", chain.MovedMap(longestName("m"), old, keep, nil, byGuest)))
			c.Wait(time.Hour)
			page, err := byGuest.Page(c.Reader(), chain.Prefix(guest).Moved(), "", 0)
			if err != nil || len(page.Entries) != 2 || c.Migrating() {
				t.Errorf("the index lists %+v, want both seats: %v", page, err)
			}
			// An index key cannot borrow from a short map key, which a later migration might lengthen.
			wantRefusal(reserve{"A1", guest + "x"}, "has 165 bytes, and the limit is 164")
		})
	}
}

func TestWarnsAboutLongKeys(t *testing.T) {
	byGuest := chain.NewIndex("guest", func(_, guest string) string { return guest })
	app, long := newReservations("1", chain.NewMap("guests", byGuest)), strings.Repeat("x", 98)
	for want, m := range map[string]reserve{
		"100 of 150 bytes of a map key":    {long, "Ann"},
		"100 of 164 bytes of an index key": {"A1", long},
	} {
		f := outcomeOf(t, app, Options{}, func(c *Chain) { c.Send("ann", m) })
		if f.text != "" || !strings.Contains(f.log, want) || strings.Count(f.log, "warning") != 1 {
			t.Errorf("want only %q: failure %q, log %q", want, f.text, f.log)
		}
	}
}
