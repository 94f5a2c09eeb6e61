package shop

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "modernc.org/sqlite" // for the application's index

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
)

// options returns the initial state for the tests: ann owns gold, and bob has money to buy it.
func options() apptest.Options {
	return apptest.Options{
		Balances: apptest.Balances{"ann": {"gold": 100}, "bob": {"native": 1000}},
		App:      Settings{FeePercent: 10},
	}
}

func TestBuyTakesTheCheapestOffers(t *testing.T) {
	apptest.CheckTimeZones(t)
	c := apptest.New(t, New(), options())
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 30})
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20})
	r := c.Send("bob", Buy{Asset: "gold", Count: 15, Limit: 30})

	// bob bought 10 at a price of 20 and 5 at a price of 30. The market keeps 10% of that as its fee.
	fees := c.BalanceOf(chain.ModuleAccount("shop", "fees"), "native")
	if bob, ann := c.Balance("bob", "native"), c.Balance("ann", "native"); bob != "650" || ann != "315" ||
		fees != "35" {
		t.Errorf("native: bob %s, ann %s, fees %s", bob, ann, fees)
	}
	if gold := c.Balance("bob", "gold"); gold != "15" {
		t.Errorf("bob has %s gold", gold)
	}
	var first Sold
	if events := r.Events.List("sold"); len(events) != 2 || json.Unmarshal(events[0].Fields, &first) != nil ||
		first.Price != 20 || first.Count != 10 || first.Buyer != apptest.Account("bob") {
		t.Errorf("events: %s", r.Events)
	}
	if offers := offersOf(t, c); len(offers) != 1 || offers[0].Count != 5 || offers[0].Price != 30 {
		t.Errorf("left: %+v", offers)
	}
	const today = `SELECT sold FROM daily_prices WHERE day = (SELECT date(max(time)) FROM blocks)`
	var sold int
	if err := c.Index().QueryRowContext(t.Context(), today).Scan(&sold); err != nil || sold != 15 {
		t.Errorf("sold today: %d, %v", sold, err)
	}
}

func offersOf(t *testing.T, c *apptest.Chain) (list []Listing) {
	t.Helper()
	if err := c.Query("offers?asset=gold", &list); err != nil {
		t.Fatal(err)
	}
	return list
}

func TestBuyIsAllOrNothing(t *testing.T) {
	c := apptest.New(t, New(), options())
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20})
	for want, m := range map[string]Buy{
		"5 of 15 gold are not offered":  {Asset: "gold", Count: 15, Limit: 20},
		"1 of 1 gold are not offered":   {Asset: "gold", Count: 1, Limit: 19},
		"1 of 1 silver are not offered": {Asset: "silver", Count: 1, Limit: 99},
		"count must be at least 1":      {Asset: "gold", Limit: 20},
	} {
		if reason := c.Refused("bob", m); !strings.Contains(reason, want) {
			t.Errorf("%+v: %s", m, reason)
		}
	}
	if c.Balance("bob", "native") != "1000" {
		t.Error("a refused transaction moved something")
	}
	c.Refused("ann", Offer{Asset: "gold", Count: 91, Price: 1})
}

func TestEachTransactionPaysItsFee(t *testing.T) {
	o := options()
	o.App = Settings{TxFee: 3}
	c := apptest.New(t, New(), o)
	c.Send("bob", Offer{Asset: "native", Count: 10, Price: 1})
	c.Refused("bob", Cancel{ID: "none"})
	if reason := c.Refused("ann", Offer{Asset: "gold", Count: 1, Price: 1}); !strings.Contains(reason, "funds") ||
		c.Balance("bob", "native") != "987" {
		t.Errorf("ann: %s; bob has %s", reason, c.Balance("bob", "native"))
	}
}

func TestCancel(t *testing.T) {
	c := apptest.New(t, New(), options())
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20})
	id := offersOf(t, c)[0].ID
	c.Refused("bob", Cancel{ID: id})
	c.Refused("ann", Cancel{ID: "settings"})
	c.Send("ann", Cancel{ID: id})
	if c.Balance("ann", "gold") != "100" || len(offersOf(t, c)) != 0 {
		t.Errorf("ann has %s gold, offers %v", c.Balance("ann", "gold"), offersOf(t, c))
	}
}

func TestOffersExpire(t *testing.T) {
	c := apptest.New(t, New(), options())
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20, Seconds: 60})
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20, Seconds: 60})
	c.Refused("bob", Expire{ID: offersOf(t, c)[0].ID})
	c.Wait(time.Minute - time.Millisecond)
	c.Send("bob", Buy{Asset: "gold", Count: 14, Limit: 20})
	for _, e := range c.Wait(time.Millisecond) {
		if e.Type == chain.EventTimerPostponed {
			t.Errorf("%s", e.Fields)
		}
	}
	if c.Balance("ann", "gold") != "86" || len(offersOf(t, c)) != 0 {
		t.Errorf("ann has %s gold, offers %v", c.Balance("ann", "gold"), offersOf(t, c))
	}
}

// Version 1 has been released, so its blocks must always produce the same states. If this test fails, revert your
// change and make it in a new version instead.
func TestFirstVersionIsUnchanged(t *testing.T) {
	o := options()
	o.App = Settings{FeePercent: 10, TxFee: 1}
	o.Balances["ann"]["native"] = 10
	c := apptest.New(t, New(), o)
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 30, Seconds: 60})
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20})
	c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 40})
	c.Send("bob", Buy{Asset: "gold", Count: 15, Limit: 30})
	c.Wait(time.Minute)
	c.Send("ann", Offer{Asset: "gold", Count: 1, Price: 50}, Cancel{ID: offersOf(t, c)[0].ID})
	if root := c.Root(); root != "33ce467df184dd5497afea05d95cdae2d567e024faedb90dc0d63c5df600abc1" {
		t.Errorf("the root is %s", root)
	}
}

// Trading continues when the leader is killed.
func TestKilledLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := options()
		o.Virtual = true
		c := apptest.NewCluster(t, 3, New(), o)
		c.Send("ann", Offer{Asset: "gold", Count: 10, Price: 20})
		killed := c.Leader()
		c.Kill(killed)
		c.Send("bob", Buy{Asset: "gold", Count: 10, Limit: 20})
		c.Start(killed)
		c.RequireConverged()
	})
}

// Whatever clients send and whichever faults occur, the escrow account holds at least the amount on offer. It may hold
// more, because anyone can transfer to it.
func TestSimulation(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	apptest.Simulate(t, New(), func(r chain.Reader) error {
		var offered uint64
		if err := byPrice.Range(r, chain.Prefix("gold"), func(_ string, lot Lot) (bool, error) {
			offered += lot.Count
			return true, nil
		}); err != nil {
			return err
		}
		held, err := r.Balance(escrow(), "gold")
		if err == nil && held.Cmp(chain.NewAmount(offered)) < 0 {
			return fmt.Errorf("%d gold are offered, and the escrow holds %s", offered, held)
		}
		return err
	}, apptest.Simulation{
		Options: options(), Upgrades: []chain.App{V2()}, Next: cancelSometimes, Runs: 1,
		Unreached: apptest.Unreached{Maps: []string{"settings"}}, // only Genesis and the migration write it
	})
}

// cancelSometimes supplements the randomly generated messages, which would never contain the id of an existing offer.
func cancelSometimes(_ chain.Reader, rng *rand.Rand) (from string, message any) {
	if rng.IntN(5) > 0 {
		return "", nil
	}
	return "ann", Cancel{ID: fmt.Sprintf("%012d", rng.IntN(15))}
}
