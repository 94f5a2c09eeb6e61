package chain_test

import (
	"crypto/ed25519"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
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

// This example defines an application with one message type, and executes two transactions with it.
//
// It calls the Executor directly to stay self-contained. In your own project, a node does that for you: pass the
// application to cli.Main to run it, or to apptest.New to test it.
func Example() {
	// Start a chain. For brevity, one fixed key serves as both the processor key and the user's key.
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	ann := chain.PublicKey(key.Public().(ed25519.PublicKey))
	app := newRegistry()
	executor, err := chain.New(&chain.Genesis{
		ChainID:      "example",
		ChainVersion: app.Version,
		Created:      time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		Processor:    chain.Processor{PublicKey: ann},
	}, app)
	if err != nil {
		panic(err)
	}
	_, state, err := executor.Genesis(nil)
	if err != nil {
		panic(err)
	}

	// Ann claims the same name twice.
	const payload = `{"chain_id":"example","public_key":"%s","nonce":%d,"messages":[{"type":"claim","name":"gopher"}]}`
	var txs []*chain.Tx
	for nonce := range 2 {
		tx, err := executor.Parse(block.SignTx(key, fmt.Appendf(nil, payload, ann, nonce)))
		if err != nil {
			panic(err)
		}
		txs = append(txs, tx)
	}
	_, state, results, err := executor.Build(state, chain.BuildSpec{}, txs)
	if err != nil {
		panic(err)
	}
	for _, result := range results {
		if result.Outcome == chain.OutcomeIncluded {
			fmt.Println("accepted")
		} else {
			fmt.Printf("rejected with code %s: %s\n", result.Err.AppCode, result.Err.Message)
		}
	}

	// Read the state after the block.
	owner, _, err := owners.Get(state.View(app.Name), "gopher")
	if err != nil {
		panic(err)
	}
	fmt.Println("Ann owns the name:", owner == ann)

	// Output:
	// accepted
	// rejected with code name_taken: gopher is already taken
	// Ann owns the name: true
}
