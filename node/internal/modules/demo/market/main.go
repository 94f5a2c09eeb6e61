// Command market starts a three-node shop cluster and serves a web page for trading on it. The page, market.ts, talks
// to the nodes directly. This command only gives the page the nodes' addresses, acts as a bank that funds new accounts
// and posts the initial offers, and kills the leader on request.
package main

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/launch"
	"github.com/baton-ha/baton/node/internal/launch/bridgecluster"
	"github.com/baton-ha/baton/node/internal/modules/bridge/devchain"
	_ "github.com/baton-ha/baton/node/modules/bridge"
	_ "github.com/baton-ha/baton/node/modules/index" // the browser tests run indexers with this binary
)

func main() {
	if len(os.Args) > 1 { // the nodes run as child processes of this same binary
		cli.Main("shop", shop.New())
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Println("market:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	origin := "http://" + listener.Addr().String()
	dir, err := os.MkdirTemp("", "market")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // it is a temporary directory
	cluster := launch.NewCluster()
	defer cluster.Close()
	bank, bankKey, _ := ed25519.GenerateKey(nil) // never fails
	if err := startNodes(ctx, cluster, dir, origin, bank); err != nil {
		return err
	}
	nodes, err := client.New(cluster.URLs(), client.Options{})
	if err != nil {
		return err
	}
	s := &server{
		cluster: cluster, watcher: cluster.Watch(100*time.Millisecond, time.Second),
		bank: nodes.NewSender(bankKey), bankKey: bank, killed: make(chan *launch.Node, 1),
	}
	defer s.watcher.Close()
	if err := cluster.Guard(ctx, s.open); err != nil {
		return err
	}
	handler, err := s.handler(ctx, listener.Addr().String())
	if err != nil {
		return err
	}
	web := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go web.Serve(listener) //nolint:errcheck // it ends with the program
	fmt.Printf("Open these two pages side by side:\n  %[1]s/?as=ann\n  %[1]s/?as=bob\nPress Ctrl-C to stop.\n", origin)
	return cluster.Guard(ctx, s.restartKilled)
}

// roles is the number of additional nodes that the bridge needs: a listener, an approver and a submitter.
const roles = 3

// startNodes starts a new chain on which the bank owns all assets. The nodes accept cross-origin requests from origin.
func startNodes(ctx context.Context, cluster *launch.Cluster, dir, origin string, bank ed25519.PublicKey) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	port, err := launch.FindPorts(ctx, 3+roles)
	if err != nil {
		return err
	}
	if err := cluster.Init(config.Program{Name: "shop"}, []string{self}, config.InitOptions{
		Out: dir, BasePort: port, ChainVersion: shop.New().CodeVersion(), Apps: []chain.App{shop.New()},
		Fund: map[string]map[string]string{hex.EncodeToString(bank): {"native": "1000000000", "gold": "1000000000"}},

		Listeners: config.KofN{K: 1, N: 1}, Approvers: config.KofN{K: 1, N: 1}, Submitters: 1,
	}); err != nil {
		return err
	}
	if err := addBridge(ctx, cluster, self, dir); err != nil {
		return err
	}
	for _, n := range cluster.Nodes {
		if err := n.Configure("api", "origins", []string{origin}); err != nil {
			return err
		}
	}
	return launch.Start(slices.Concat(cluster.Nodes, cluster.Roles)...)
}

// addBridge connects the new chain in dir to a small Ethereum development chain that runs in this process. Gas is free
// on that chain.
func addBridge(ctx context.Context, cluster *launch.Cluster, self, dir string) error {
	rpc, err := devchain.Start(ctx, 0)
	if err != nil {
		return err
	}
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(500 * time.Millisecond)}
	if _, _, err := bridgecluster.Add(ctx, cluster, config.Program{Name: "shop"}, []string{self}, link,
		devchain.Key(0)); err != nil {
		return err
	}
	key := filepath.Join(dir, "wallet.json")
	fmt.Printf("To try an Ethereum wallet (optional): chain %d is at %s, and the key in %s holds Ether.\n",
		devchain.ChainID, rpc, key)
	return config.WriteSecretFile(key, config.EncodeWalletKey(devchain.Key(1)))
}
