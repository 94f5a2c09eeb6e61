// Command market starts three nodes of the shop, and serves a web page on which people trade. The page is market.ts.
// It talks to the nodes itself: this program only tells it where they are, and gives newcomers something to trade.
package main

import (
	"context"
	"crypto/ed25519"
	"embed"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/schema"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/settings"
)

// static/market.js is market.ts with the client, built by `make market-page`.
//
//go:embed static
var static embed.FS

func main() {
	if len(os.Args) > 1 { // the nodes are processes of this program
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
	handler, err := newHandler(cluster, bankKey)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go server.Serve(listener) //nolint:errcheck // it ends with the program
	fmt.Printf("Open both, side by side:\n  %[1]s/?as=ann\n  %[1]s/?as=bob\nCtrl-C ends the market.\n", origin)

	watcher := cluster.Watch(50*time.Millisecond, time.Second)
	defer watcher.Close()
	for known := uint64(0); ; {
		if leader, term := watcher.LeaderAfter(known); leader != nil {
			known = term
			fmt.Printf("%s leads. In another terminal: kill -9 %d\n", leader.ID, watcher.Status(leader.Index).PID)
		}
		if err := errors.Join(launch.Sleep(ctx, 50*time.Millisecond), cluster.Err()); err != nil {
			return err
		}
	}
}

// roles is the number of nodes for the bridge: a listener, an approver and a submitter.
const roles = 3

// startNodes starts a new chain on which the bank has all assets. Its nodes allow the pages of origin.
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
		Out: dir, BasePort: port, ChainVersion: shop.New().CodeVersion(),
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

// addBridge connects the new chain in dir to a small external chain in this process. Gas costs nothing there.
func addBridge(ctx context.Context, cluster *launch.Cluster, self, dir string) error {
	rpc, err := launch.ServeDevchain(ctx, 0)
	if err != nil {
		return err
	}
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(500 * time.Millisecond)}
	if _, _, err := cluster.AddBridge(ctx, config.Program{Name: "shop"}, []string{self}, link,
		devchain.Key(0)); err != nil {
		return err
	}
	key := filepath.Join(dir, "wallet.json")
	fmt.Printf("For an Ethereum wallet: chain %d is at %s, and the key in %s has Ether.\n", devchain.ChainID, rpc, key)
	return config.WriteSecretFile(key, config.EncodeWalletKey(devchain.Key(1)))
}

// newHandler serves the page, the description of the chain, and the gifts for new accounts.
func newHandler(cluster *launch.Cluster, bankKey ed25519.PrivateKey) (http.Handler, error) {
	executor, err := chain.New(cluster.Genesis, shop.New())
	if err != nil {
		return nil, err
	}
	zero, _, err := executor.Genesis(nil)
	if err != nil {
		return nil, err
	}
	nodes, err := client.New(cluster.URLs(), client.Options{})
	if err != nil {
		return nil, err
	}
	bank := nodes.NewSender(bankKey)
	files, err := fs.Sub(static, "static")
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /chain.json", func(w http.ResponseWriter, _ *http.Request) {
		trust := schema.NewTrust(cluster.Genesis, zero.Hash())
		_ = json.NewEncoder(w).Encode(map[string]any{
			"nodes": cluster.URLs(), "trust": trust, "bridge": ledger.Bridges(cluster.Genesis)[0],
		})
	})
	mux.HandleFunc("POST /welcome/{account}", func(w http.ResponseWriter, r *http.Request) {
		to, _ := hex.DecodeString(r.PathValue("account")) // Transfer refuses what is no key
		gifts := []client.Transfer{{To: to, Amount: "1000"}, {To: to, Asset: "gold", Amount: "50"}}
		if _, err := bank.Transfer(r.Context(), gifts...); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	})
	return mux, nil
}
