// Command agechain gives a test cluster of the built-in ledger a long chain and a large state. Never run it on a real
// chain, because it signs blocks without consensus. For another application, use package
// node/test/internal/aged/agedcluster.
//
// To create a stopped cluster on loopback whose chain spans a year:
//
//	bin/baton key new --out me.json
//	go run ./node/test/internal/aged/agechain --key me.json --blocks 200000 --accounts 200000 --out cluster
//
// To extend a cluster that was stopped while idle, pass a funded key and all of its config files instead of --out. If
// the nodes are on separate machines, as in the lab, run the command on each machine, as the node's user, with the same
// flags and an explicit --until. All nodes then get the same blocks.
//
//	aged --key me.json --blocks 200000 --until 2027-01-01T12:00:00Z /etc/baton/config.json
package main

import (
	"context"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/internal/aged"
	"github.com/baton-ha/baton/node/test/internal/aged/agedcluster"
)

func main() {
	debug.SetGCPercent(200)
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "agechain:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	var o aged.Options
	var files provision.InitOptions
	key := flag.String("key", "", "key file of the account that sends the transfers")
	flag.IntVar(&o.Blocks, "blocks", 100_000, "number of blocks to append")
	accounts := flag.Int("accounts", 100_000, "number of accounts to pay")
	flag.IntVar(&o.CheckpointBlocks, "checkpoint-blocks", 1000, "number of blocks between checkpoints")
	flag.TextVar(&o.Until, "until", time.Now(), "time of the last block")
	flag.StringVar(&files.Out, "out", "", "create a new cluster in this directory")
	flag.IntVar(&files.Nodes, "nodes", 3, "number of nodes in the new cluster")
	flag.IntVar(&files.BasePort, "base-port", 7000, "first port of the new cluster")
	age := flag.Duration("age", 365*24*time.Hour, "time that the new cluster's chain spans")
	binary := flag.String("baton", "bin/baton", "binary that bootstraps the new cluster")
	flag.Parse()
	if *key == "" || (files.Out == "") == (flag.NArg() == 0) {
		return errors.New("want --key, and either --out or the nodes' config files")
	}
	program, apps := config.Program{Name: "baton"}, []chain.App{chain.Ledger()}
	o.Messages = aged.Transfers(o.Blocks, *accounts)
	if o.Sender, err = program.LoadKey(*key); err != nil {
		return err
	}
	if files.Out == "" {
		return agedcluster.Grow(ctx, program, apps, o, flag.Args()...)
	}
	files.ChainID, files.Now = "aged", o.Until.Add(-*age)
	files.Fund = map[string]map[string]string{
		hex.EncodeToString(config.PublicKey(o.Sender)): {chain.NativeAsset: "1000000000000"},
	}
	c := localnet.NewCluster()
	defer c.Close()
	if err := c.Init(program, []string{*binary}, files); err != nil {
		return err
	}
	return agedcluster.Age(ctx, c, program, apps, o)
}
