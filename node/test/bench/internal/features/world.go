package features

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

// The inputs at size 1.
const (
	baseAccounts = 10_000
	baseBatch    = 20
	basePage     = 100
)

const (
	// smallBlocks is the number of blocks with one transfer. They push the large blocks out of the nodes' caches.
	smallBlocks = 260
	// silverEvery is the distance between two offers of silver. The other offers are for gold.
	silverEvery = 20
	// stride is a prime that spreads consecutive operations over the accounts, lots and blocks.
	stride = 7919
)

// Files returns the options that create the shop's cluster in the directory out.
func Files(size int, out string) provision.InitOptions {
	fund := map[string]map[string]string{}
	for i := range baseAccounts * size {
		fund[aged.Account(i).String()] = map[string]string{chain.NativeAsset: "1000"}
	}
	for i := range baseBatch*size + 1 {
		fund[hex.EncodeToString(sender(i))] = map[string]string{
			chain.NativeAsset: "1000000000", "gold": "1000000", "silver": "1000000",
		}
	}
	app := shop.New()
	return provision.InitOptions{
		Out: out, Fund: fund, ChainVersion: app.Version, Apps: []chain.App{app},
		App: json.RawMessage(`{"fee_percent":10}`), Replicas: 1, Indexers: 2,
	}
}

// sender returns one of the accounts that sign transactions. A batch has one transaction from each of the first
// senders, and the last sender is left to the clients that manage nonces themselves.
func sender(i int) ed25519.PublicKey { return config.PublicKey(load.Key(i)) }

// world is the shop's cluster at one size, with the references that contain the same data.
type world struct {
	Options
	Systems
	references

	baton   meter          // of the three processors, of which the leader comes first
	replica *localnet.Node // not running, except during its rows
	client  *client.Client
	chain   client.Chain
	keys    []ed25519.PrivateKey
	nonces  []uint64
	sent    int // the number of transactions from submit

	paid, offered []client.Receipt
	// These jobs start the cluster and fill the chain.
	firstStart, transfers, offers, singles job

	typeScript *typeScript // nil until a row needs it
}

func (w *world) batch() int              { return baseBatch * w.Size }
func (w *world) page() int               { return min(basePage*w.Size, chain.MaxPage, len(w.offered)/2) }
func (w *world) path(name string) string { return filepath.Join(w.Dir, name) }
func (w *world) genesis() string         { return w.path("shop/genesis.json") }
func (w *world) keyFile() string         { return w.path("key.json") }

// account, lot and payment return the object of the i-th operation.
func (w *world) account(i int) ed25519.PublicKey {
	key := aged.Account(i * stride % (baseAccounts * w.Size))
	return key[:]
}
func (w *world) lot(i int) string             { return lotID(i * stride % len(w.offered)) }
func (w *world) payment(i int) client.Receipt { return w.paid[i*stride%len(w.paid)] }

func (w *world) accountHex(i int) string { return hex.EncodeToString(w.account(i)) }

// lotID returns the ID that the shop gives to its i-th offer.
func lotID(i int) string { return fmt.Sprintf("%012d", i+1) }

func offer(i int) shop.Offer {
	o := shop.Offer{Asset: "gold", Count: 10, Price: uint64(1 + i*stride%1000)}
	if i%silverEvery == 0 {
		o.Asset = "silver"
	}
	return o
}

func offerMessage(i int) json.RawMessage {
	o := offer(i)
	return fmt.Appendf(nil, `{"type":"offer","asset":%q,"count":%d,"price":%d}`, o.Asset, o.Count, o.Price)
}

func (w *world) transferMessage(i int) json.RawMessage {
	return fmt.Appendf(nil, `{"type":"transfer","to":"%x","asset":"native","amount":"1"}`, w.account(i))
}

func (w *world) connect(nodes ...*localnet.Node) (*client.Client, error) {
	var urls []string
	for _, n := range nodes {
		urls = append(urls, n.URL)
	}
	// A hedged request would make the CPU time depend on the machine's load.
	return client.New(urls, client.Options{Hedge: time.Minute, Signers: w.Shop.Genesis.Signers()})
}

// submit sends a batch of n transactions, and waits until they are final.
func (w *world) submit(ctx context.Context, n int, message func(i int) json.RawMessage) ([]client.Receipt, error) {
	txs := make([]*block.Tx, n)
	for i := range txs {
		var err error
		if txs[i], err = client.Build(w.chain, w.keys[i], w.nonces[i], 0, message(w.sent)); err != nil {
			return nil, err
		}
		w.nonces[i]++
		w.sent++
	}
	var receipts []client.Receipt
	for _, outcome := range w.client.SubmitAll(ctx, txs, api.WaitFinal) {
		if outcome.Err != nil {
			return nil, outcome.Err
		}
		receipts = append(receipts, outcome.Receipt)
	}
	return receipts, nil
}

// fill returns a job that submits batches of n transactions once, and collects their receipts.
func (w *world) fill(
	ctx context.Context, into *[]client.Receipt, batches, n int, message func(int) json.RawMessage,
) job {
	return once(w.baton.single(func() error {
		for range batches {
			receipts, err := w.submit(ctx, n, message)
			if err != nil {
				return err
			}
			*into = append(*into, receipts...)
		}
		return nil
	}).per(batches * n))
}

// start returns a job that starts nodes, and waits until they are ready and done reports true for each of them. It
// includes two more seconds, in which a node finishes its startup.
func (w *world) start(ctx context.Context, m meter, done func(*localnet.Node, api.Status) bool) job {
	return withPeak(m.single, func() (peak int64, err error) {
		if err := localnet.Start(m.nodes...); err != nil {
			return 0, err
		}
		var status api.Status
		for _, n := range m.nodes {
			if err := w.Shop.Guard(ctx, func(ctx context.Context) error {
				return localnet.Await(ctx, timeout, n.ID, func() (bool, error) {
					err := errors.Join(localnet.Sleep(ctx, 250*time.Millisecond), discard(n.Get(ctx, "/readyz")),
						n.GetJSON(ctx, timeout, "/v1/status", &status))
					return err == nil && (done == nil || done(n, status)), err
				})
			}); err != nil {
				return 0, err
			}
		}
		if err := localnet.Sleep(ctx, 2*time.Second); err != nil {
			return 0, err
		}
		return proc.PeakMemory(status.PID)
	}).per(len(m.nodes))
}

// populate starts the processors, fills the chain, and gives the references the same data.
func (w *world) populate(ctx context.Context) error {
	if err := w.openReferences(ctx); err != nil {
		return err
	}
	if err := w.startProcessors(ctx); err != nil {
		return err
	}
	for i := range w.batch() + 1 {
		w.keys, w.nonces = append(w.keys, load.Key(i)), append(w.nonces, 0)
	}
	w.transfers = w.fill(ctx, &w.paid, w.Batches, w.batch(), w.transferMessage)
	w.offers = w.fill(ctx, &w.offered, w.Batches, w.batch(), offerMessage)
	w.singles = w.fill(ctx, new([]client.Receipt), smallBlocks, 1, w.transferMessage)
	for _, j := range []job{w.transfers, w.offers, w.singles} {
		if err := j.run(); err != nil {
			return err
		}
	}
	return errors.Join(config.WriteKey(w.keyFile(), w.keys[w.batch()]), w.copyChain(ctx), w.baton.calibrate(ctx))
}

func (w *world) startProcessors(ctx context.Context) (err error) {
	w.Shop.StateCacheBytes = 128 << 20
	for _, n := range slices.Concat(w.Shop.Nodes, w.Shop.Roles) {
		n.Env = []string{
			config.EnvName("election.timeout") + "=" + ElectionTimeout.String(),
			config.EnvName("limits.block_build_time") + "=250ms", // so that a batch fills one block on a busy machine
		}
	}
	nodes := slices.Clone(w.Shop.Nodes[:3])
	w.replica = w.Shop.Nodes[3]
	var leader string
	w.firstStart = once(w.start(ctx, meter{nodes: nodes}, func(_ *localnet.Node, s api.Status) bool {
		leader = s.Leader
		return leader != ""
	}))
	if err := w.firstStart.run(); err != nil {
		return err
	}
	i := slices.IndexFunc(nodes, func(n *localnet.Node) bool { return n.ID == leader })
	nodes[0], nodes[i] = nodes[i], nodes[0]
	w.baton = meter{nodes: nodes, duration: w.Duration}
	if w.client, err = w.connect(nodes...); err != nil {
		return err
	}
	w.chain, err = w.client.Chain(ctx)
	return errors.Join(err, w.baton.calibrate(ctx))
}

// close releases the clients. The testbed stops the servers.
func (w *world) close(ctx context.Context) {
	if w.client != nil {
		w.client.Close()
	}
	if w.typeScript != nil {
		w.typeScript.close()
	}
	w.closeReferences(ctx)
}

// stop returns a function that shuts a node down.
func stop(ctx context.Context, n *localnet.Node) func() error {
	return func() error { return discard(n.Terminate(ctx, timeout)) }
}
