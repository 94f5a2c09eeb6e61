package chain_test

import (
	"fmt"

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
)

// newRegistry returns an application that gives each name to the first account that claims it.
func newRegistry() chain.App {
	return chain.App{
		Name: "registry", Version: "registry-1",
		Handlers: chain.Handlers{chain.Uses(owners), chain.On("claim", claim)},
	}
}

// owners is the application's state. It maps each name to the account that has claimed it.
var owners = chain.NewMap[string, chain.PublicKey]("owners")

// claimMessage is the decoded form of {"type":"claim","name":"..."}.
type claimMessage struct {
	Name string `json:"name"`
}

// claim is the handler for "claim" messages. Returning an error rejects the transaction.
func claim(ctx *chain.Context, m claimMessage) error {
	_, taken, err := owners.Get(ctx, m.Name)
	if err != nil {
		return err
	}
	if taken {
		return chain.Reject("name_taken", "%s is already taken", m.Name)
	}
	return owners.Set(ctx, m.Name, ctx.Sender())
}

// This example defines an application with one message type, and tests it without a cluster. To run the application,
// pass it to cli.Main instead.
func Example() {
	c := apptest.New(t, newRegistry(), apptest.Options{})

	// Ann claims a name, and Bob comes too late.
	c.Send("ann", claimMessage{Name: "gopher"})
	rejection := c.Rejection("bob", claimMessage{Name: "gopher"})
	fmt.Printf("rejected with code %s: %s\n", rejection.Code, rejection.Message)

	owner, _, err := owners.Get(c.Reader(), "gopher")
	if err != nil {
		panic(err)
	}
	fmt.Println("Ann owns the name:", owner == apptest.Account("ann"))
	// Output:
	// rejected with code name_taken: gopher is already taken
	// Ann owns the name: true
}
