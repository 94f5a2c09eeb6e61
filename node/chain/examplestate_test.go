package chain_test

import (
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
)

// This example stores orders by ID, and uses an index to list one customer's orders, largest first.
func ExampleIndex() {
	type Order struct {
		ID       uint64 `json:"id"`
		Customer string `json:"customer"`
		Total    uint64 `json:"total"`
	}
	type rank struct {
		Customer string
		Total    uint64 `order:"desc"`
	}
	byCustomer := chain.NewIndex("customer", func(_ uint64, o Order) rank { return rank{o.Customer, o.Total} })
	orders := chain.NewMap("orders", byCustomer)
	app := chain.App{Name: "example", Version: "shop-1", Handlers: chain.Handlers{
		chain.Uses(orders),
		chain.On("order", func(ctx *chain.Context, o Order) error {
			return orders.Set(ctx, o.ID, o) // also updates the index
		}),
	}}

	c := apptest.New(t, app, apptest.Options{})
	c.Send("clerk", Order{ID: 1, Customer: "ann", Total: 30})
	c.Send("clerk", Order{ID: 2, Customer: "bob", Total: 50})
	c.Send("clerk", Order{ID: 3, Customer: "ann", Total: 70})

	err := byCustomer.Range(c.Reader(), chain.Prefix("ann"), func(id uint64, o Order) (more bool, err error) {
		fmt.Printf("order %d: %d\n", id, o.Total)
		return true, nil
	})
	if err != nil {
		panic(err)
	}
	// Output:
	// order 3: 70
	// order 1: 30
}

// This example holds a seat for 15 minutes. A timer releases the seat, unless the booking is confirmed in time.
func ExampleContext_Schedule() {
	type Hold struct {
		Seat string `json:"seat"`
	}
	type Confirm Hold
	type Release Hold
	seats := chain.NewMap[string, chain.Timer]("seats")
	app := chain.App{Name: "example", Version: "tickets-1", Handlers: chain.Handlers{
		chain.Uses(seats),
		chain.On("hold", func(ctx *chain.Context, m Hold) error {
			if _, taken, err := seats.Get(ctx, m.Seat); err != nil {
				return err
			} else if taken {
				return chain.Reject("seat_taken", "seat %s is taken", m.Seat)
			}
			timer, err := ctx.Schedule(ctx.Time().Add(15*time.Minute), Release(m))
			if err != nil {
				return err
			}
			return seats.Set(ctx, m.Seat, timer)
		}),
		chain.On("confirm", func(ctx *chain.Context, m Confirm) error {
			timer, _, err := seats.Get(ctx, m.Seat)
			if err != nil {
				return err
			}
			pending, err := ctx.CancelTimer(timer)
			if err == nil && !pending {
				return chain.Reject("not_held", "seat %s is not on hold", m.Seat)
			}
			return err
		}),
		// Clients cannot send a message that is registered with OnTime.
		chain.OnTime("release", func(ctx *chain.Context, m Release) error { return seats.Delete(ctx, m.Seat) }),
	}}

	c := apptest.New(t, app, apptest.Options{})
	c.Send("ann", Hold{"A1"})
	c.Send("bob", Hold{"A2"})
	c.Wait(10 * time.Minute)
	c.Send("ann", Confirm{"A1"})
	c.Wait(5 * time.Minute)

	for _, seat := range []string{"A1", "A2"} {
		_, taken, err := seats.Get(c.Reader(), seat)
		if err != nil {
			panic(err)
		}
		fmt.Println(seat, "is taken:", taken)
	}
	// Output:
	// A1 is taken: true
	// A2 is taken: false
}

// This example converts all prices from euros to cents in the background. The new version reads converted entries from
// its first block, even if they have not moved yet.
func ExampleMovedMap() {
	type Item struct {
		Name  string `json:"name"`
		Euros uint64 `json:"euros"`
	}
	items := chain.NewMap[string, Item]("items")
	v1 := chain.App{Name: "example", Version: "shop-1", Handlers: chain.Handlers{
		chain.Uses(items),
		chain.On("offer", func(ctx *chain.Context, m Item) error { return items.Set(ctx, m.Name, m) }),
	}}

	type Item2 struct {
		Name  string `json:"name"`
		Cents uint64 `json:"cents"`
	}
	items2 := chain.MovedMap("items-2", items, func(name string, old Item) (string, Item2) {
		return name, Item2{Name: old.Name, Cents: 100 * old.Euros}
	}, nil) // nil, because the keys do not change
	v2 := chain.App{Name: "example", Version: "shop-2", Handlers: chain.Handlers{
		chain.Uses(items2),
		chain.On("offer", func(ctx *chain.Context, m Item2) error { return items2.Set(ctx, m.Name, m) }),
	}}

	c := apptest.New(t, v1, apptest.Options{})
	c.Send("ann", Item{Name: "book", Euros: 12})
	c.Upgrade(v2)
	for range 2 {
		book, _, err := items2.Get(c.Reader(), "book")
		if err != nil {
			panic(err)
		}
		fmt.Printf("%d cents, migrating: %t\n", book.Cents, c.Migrating())
		c.Wait(chain.StepPause)
	}
	// Output:
	// 1200 cents, migrating: true
	// 1200 cents, migrating: false
}

// This example initializes a setting that version 2 introduces, in that version's first block.
func ExampleOnMigrate() {
	ping := chain.On("ping", func(*chain.Context, struct{}) error { return nil })
	v1 := chain.App{Name: "example", Version: "shop-1", Handlers: chain.Handlers{ping}}

	fee := chain.NewValue[uint64]("fee")
	v2 := chain.App{Name: "example", Version: "shop-2", Handlers: chain.Handlers{
		ping,
		chain.Uses(fee),
		chain.OnMigrate("shop-1", func(ctx *chain.Context) error { return fee.Set(ctx, 5) }),
	}}

	c := apptest.New(t, v1, apptest.Options{})
	c.Upgrade(v2)
	amount, err := fee.Get(c.Reader())
	if err != nil {
		panic(err)
	}
	fmt.Println("fee:", amount)
	// Output: fee: 5
}
