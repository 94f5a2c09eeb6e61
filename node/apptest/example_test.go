package apptest_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
)

// newShop returns an application that sells items for 30 units of the native asset each.
func newShop() chain.App {
	return chain.App{Name: "shop", Version: "shop-1", Handlers: chain.Handlers{chain.On("order", executeOrder)}}
}

type order struct {
	Item string `json:"item"`
}

func executeOrder(ctx *chain.Context, m order) error {
	if m.Item != "book" {
		return chain.Reject("out_of_stock", "%s is out of stock", m.Item)
	}
	return ctx.Transfer(ctx.Sender(), chain.ModuleAccount("shop", "till"), chain.NativeAsset, chain.NewAmount(30))
}

// This example tests an application without a cluster. It sends one transaction that must succeed, and one that must be
// rejected.
func Example() {
	t := &exampleTB{} // in a real test, use the test's *testing.T
	defer t.finish()

	c := apptest.New(t, newShop(), apptest.Options{Balances: apptest.Balances{"ann": {"native": 100}}})
	c.Send("ann", order{Item: "book"})
	fmt.Println("ann has", c.Balance("ann", "native"))
	fmt.Println("rejected:", c.Rejection("ann", order{Item: "car"}).Code)
	// Output:
	// ann has 70
	// rejected: out_of_stock
}
