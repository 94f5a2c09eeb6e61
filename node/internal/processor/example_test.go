package processor_test

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
)

// counter returns a minimal application that keeps a running total for each sender.
func counter() chain.App {
	return chain.App{Name: "counter", Version: "counter-1", Handlers: chain.Handlers{chain.On("add", add)}}
}

type addMessage struct {
	By uint64 `json:"by"`
}

func add(ctx *chain.Context, m addMessage) error {
	sender := ctx.Sender()
	old, _, err := ctx.Get(sender[:])
	if err != nil {
		return err
	}
	sum := total(old) + m.By
	return ctx.Set(sender[:], binary.BigEndian.AppendUint64(nil, sum))
}

func total(stored []byte) uint64 {
	if len(stored) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(stored)
}

// This example runs a processor with its own application: a chain on one machine, one transaction and one read. A
// cluster differs only in its list of peers.
func Example() {
	dir, err := os.MkdirTemp("", "counter")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = os.RemoveAll(dir) }()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	var pub chain.PublicKey
	copy(pub[:], key.Public().(ed25519.PublicKey))

	cfg := processor.DefaultConfig()
	cfg.ID, cfg.DataDir, cfg.MetaDir = "only", dir, dir
	cfg.Apps = []chain.App{counter()}
	cfg.ProcessorKey = key
	cfg.Genesis = &chain.Genesis{
		ChainID: "count", ChainVersion: counter().Version, Created: time.Unix(0, 0).UTC(),
		Processor: chain.Processor{PublicKey: pub},
	}
	cfg.Election.MaxVoters = 1 // this node runs alone
	cfg.Listen = "127.0.0.1:0"
	cfg.NodeKey = key
	cfg.API.Listen = "127.0.0.1:0"

	// Do this only before the first start. Without this permission, a node with an empty data directory waits instead
	// of creating a new chain.
	if err := cfg.PermitBootstrap(); err != nil {
		fmt.Println(err)
		return
	}
	n, err := processor.New(cfg)
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()

	// Anybody with a key may submit transactions. The API at n.APIAddr() accepts the same transaction over HTTP.
	sender := ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), 7))
	identity := client.Chain{ID: "count", Genesis: n.Status().Genesis}
	for nonce, by := range []int{40, 2} {
		tx, err := client.Build(identity, sender, uint64(nonce), 0,
			json.RawMessage(fmt.Sprintf(`{"type":"add","by":%d}`, by)))
		if err != nil {
			fmt.Println(err)
			break
		}
		r, err := n.Submit(ctx, tx)
		if err != nil {
			fmt.Println(err)
			break
		}
		fmt.Println("final at height", r.Height)
	}
	state, err := n.ConsistentState(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	stored, _, err := state.View("counter").Get(sender.Public().(ed25519.PublicKey))
	fmt.Println("counted", total(stored), err)
	stop()
	fmt.Println("stopped", <-done)
	// Output:
	// final at height 1
	// final at height 2
	// counted 42 <nil>
	// stopped <nil>
}
