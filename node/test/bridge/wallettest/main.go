// Command wallettest starts the chains that node/test/browser/wallet.test.mjs needs: a development Ethereum chain in
// this process, and a baton cluster with a bridge to it. It prints their addresses as one line of JSON, and runs until
// it is interrupted.
//
// Usage:
//
//	wallettest BATON ORIGIN
//
// BATON is the binary that the nodes run, and ORIGIN is the origin of the test's web page.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/bridgecluster"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

const (
	processors = 3
	roles      = 3 // a listener, an approver and a submitter
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: wallettest BATON ORIGIN")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1], os.Args[2])
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, "wallettest:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, binary, origin string) error {
	dir, err := os.MkdirTemp("", "baton-wallet-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // it is a temporary directory
	rpc, err := devchain.Start(ctx, 0)
	if err != nil {
		return err
	}
	cluster := localnet.NewCluster()
	defer cluster.Close()
	if err := startNodes(ctx, cluster, []string{binary}, dir, rpc, origin); err != nil {
		return err
	}
	if err := json.NewEncoder(os.Stdout).Encode(map[string]any{
		"dir": dir, "nodes": cluster.URLs(), "bridge": ledger.Bridges(cluster.Genesis)[0],
		"rpc": rpc, "key": json.RawMessage(config.EncodeWalletKey(devchain.Key(1))),
	}); err != nil {
		return err
	}
	return cluster.Guard(ctx, func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
}

// startNodes starts a new chain in dir, with a bridge to the Ethereum chain at rpc.
func startNodes(ctx context.Context, cluster *localnet.Cluster, binary []string, dir, rpc, origin string) error {
	port, err := localnet.FindPorts(ctx, processors+roles)
	if err != nil {
		return err
	}
	program := config.Program{Name: "baton"}
	if err := cluster.Init(program, binary, provision.InitOptions{
		Out: dir, Nodes: processors, BasePort: port,
		Listeners: provision.KofN{K: 1, N: 1}, Approvers: provision.KofN{K: 1, N: 1}, Submitters: 1,
	}); err != nil {
		return err
	}
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(500 * time.Millisecond)}
	if _, _, err := bridgecluster.Add(ctx, cluster, program, binary, link, devchain.Key(0)); err != nil {
		return err
	}
	for _, n := range cluster.Nodes {
		if err := n.Configure("api", "origins", []string{origin}); err != nil {
			return err
		}
	}
	return localnet.Start(slices.Concat(cluster.Nodes, cluster.Roles)...)
}
