package main

import (
	"context"
	"crypto/ed25519"
	"embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/launch"
	"github.com/baton-ha/baton/node/internal/schema"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// static/market.js is market.ts with the client, built by `make market-page`.
//
//go:embed static
var static embed.FS

// downtime is how long a killed node stays down, so that the user has time to try trading without it.
const downtime = 5 * time.Second

// server serves the market page, and handles what a browser cannot do itself: funding accounts and killing the leader.
type server struct {
	cluster *launch.Cluster
	watcher *launch.Watcher
	bank    *client.Sender
	bankKey ed25519.PublicKey

	down   atomic.Bool       // true from a kill until the node has restarted
	killed chan *launch.Node // passes the killed node to restartKilled; never blocks
}

// open waits until every node knows the leader, and then posts the bank's initial offers.
func (s *server) open(ctx context.Context) error {
	if err := s.watcher.Await(ctx, time.Minute, "all nodes", s.allNodesReady); err != nil {
		return err
	}
	var offers []json.RawMessage
	for _, o := range []struct{ count, price int }{{8, 22}, {20, 25}, {100, 30}} {
		offers = append(offers,
			fmt.Appendf(nil, `{"type":"offer","asset":"gold","count":%d,"price":%d}`, o.count, o.price))
	}
	_, err := s.bank.Send(ctx, offers...)
	return err
}

// allNodesReady reports whether all nodes are up and know the leader.
func (s *server) allNodesReady() bool {
	return !slices.ContainsFunc(s.watcher.Last(), func(n launch.Sample) bool { return !n.Up || n.Leader == "" })
}

// handler returns the market's HTTP handler. It serves only requests whose Host header is host.
func (s *server) handler(ctx context.Context, host string) (http.Handler, error) {
	genesis := s.cluster.Genesis
	executor, err := chain.New(genesis, shop.New())
	if err != nil {
		return nil, err
	}
	zero, _, err := executor.Genesis(nil)
	if err != nil {
		return nil, err
	}
	files, err := fs.Sub(static, "static")
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	for _, file := range []string{"/page/page.css", "/page/icon.svg"} { // reuse the status page's style
		body, err := s.cluster.Nodes[0].Get(ctx, file)
		if err != nil {
			return nil, err
		}
		mux.HandleFunc("GET "+file, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(file)))
			_, _ = w.Write(body)
		})
	}
	mux.HandleFunc("GET /chain.json", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"nodes": s.cluster.URLs(), "trust": schema.NewTrust(genesis, zero.Hash()),
			"bridge": ledger.Bridges(genesis)[0], "bank": hex.EncodeToString(s.bankKey),
		})
	})
	mux.HandleFunc("POST /welcome/{account}", s.fundAccount)
	mux.HandleFunc("POST /kill", s.killLeader)
	return sameOriginOnly(host, mux), nil
}

// sameOriginOnly protects the market from other websites. It blocks cross-origin POST requests, embedding in a frame,
// and DNS rebinding.
func sameOriginOnly(host string, next http.Handler) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != host {
			http.Error(w, "The market is at http://"+host, http.StatusMisdirectedRequest)
			return
		}
		w.Header().Set("Content-Security-Policy", "frame-ancestors 'none'")
		next.ServeHTTP(w, r)
	}))
}

// fundAccount funds a new account, so that it has something to trade.
func (s *server) fundAccount(w http.ResponseWriter, r *http.Request) {
	to, _ := hex.DecodeString(r.PathValue("account")) // Transfer rejects an invalid key
	gifts := []client.Transfer{{To: to, Amount: "1000"}, {To: to, Asset: "gold", Amount: "50"}}
	if _, err := s.pay(r, gifts...); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

// pay sends a transfer from the bank's account. It waits for the result even if the browser tab is closed, because the
// bank's next transaction depends on the outcome.
func (s *server) pay(r *http.Request, transfers ...client.Transfer) (client.Receipt, error) {
	return s.bank.Transfer(context.WithoutCancel(r.Context()), transfers...)
}

// killLeader sends SIGKILL to the leader and its supervisor, and measures the time until the next payment is final.
func (s *server) killLeader(w http.ResponseWriter, r *http.Request) {
	var leader *launch.Node
	if s.down.Load() || s.watcher.Await(r.Context(), time.Minute, "a leader", func() bool {
		leader = s.watcher.Leader()
		return leader != nil && s.allNodesReady()
	}) != nil || s.down.Swap(true) {
		http.Error(w, "A node is still down, and the chain needs two of its three nodes.", http.StatusConflict)
		return
	}
	start := time.Now()
	leader.Kill()
	receipt, err := s.pay(r, client.Transfer{To: s.bankKey, Amount: "1"})
	s.killed <- leader
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	_ = json.NewEncoder(w).Encode(map[string]any{
		"killed": leader.ID, "height": receipt.Height, "ms": time.Since(start).Milliseconds(),
	})
}

// restartKilled restarts each killed node after downtime, until ctx is done.
func (s *server) restartKilled(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case n := <-s.killed:
			if err := launch.Sleep(ctx, downtime); err != nil {
				return err
			}
			if err := n.Start(); err != nil {
				return err
			}
			s.down.Store(false)
		}
	}
}
