package client_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/client"
)

// This example makes a payment and reads the recipient's balance.
func Example() {
	ann, annKey, _ := ed25519.GenerateKey(nil)
	bob, _, _ := ed25519.GenerateKey(nil)
	url, stop := startNode(ann) // a test chain on which ann owns 100 units of the native asset
	defer stop()

	// In production, list the URLs of all nodes, so that the client can fail over.
	c, err := client.New([]string{url}, client.Options{})
	if err != nil {
		panic(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// A Sender assigns the account's nonces. The chain executes one payment per key, so the call is safe to repeat.
	sender := c.NewSender(annKey)
	for range 2 {
		settlement, err := sender.Transfer(ctx, "order-17", client.Transfer{To: bob, Amount: "30"})
		if err != nil {
			panic(err) // the outcome may be unknown: repeat the call with the same key
		}
		if settlement.Canceled {
			panic(settlement.Reason) // for example, an overdraft
		}
		fmt.Println("final at height", settlement.Height)
	}

	account, err := c.Account(ctx, bob)
	if err != nil {
		panic(err)
	}
	fmt.Println("bob has", account.Balances[client.NativeAsset])
	// Output:
	// final at height 1
	// final at height 1
	// bob has 30
}
