package apptest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"testing"
	"time"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
)

// Balances has the initial amounts, by the name of the account and the asset.
type Balances map[string]map[string]uint64

// Options describe the chain of a test. The zero value is a chain without accounts and settings.
type Options struct {
	Balances Balances
	// App is the section "app" of the genesis file: anything whose JSON is an object, nil for none.
	App any
	// Start is the time of the genesis block. By default it is 1 January 2026, 00:00 UTC, for a [Chain], and the
	// present time for a [Cluster], whose nodes read the clock of the test.
	Start time.Time
	// Genesis, if not nil, changes other parts of the genesis file.
	Genesis func(g *chain.Genesis)
	// Node, if not nil, changes the config of each node of a cluster, for example the section for the application's
	// work.
	Node func(cfg *node.Config)
	// Virtual gives the nodes of a cluster a network and a disk in memory. The test must run in a bubble of
	// testing/synctest.
	Virtual bool

	later int // of the nodes, the last ones that NewCluster does not start
}

// chainID is the name of all chains of this package.
const chainID = "apptest"

// Key returns the private key of an account. It depends only on the name.
func Key(name string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte("baton/apptest " + name))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Account returns the public key of an account, which identifies it.
func Account(name string) chain.PublicKey {
	return chain.PublicKey(Key(name).Public().(ed25519.PublicKey))
}

// Worker is the name of the account that signs the transactions of a [node.Worker], unless Options.Node changes that.
const Worker = "worker"

// processor is the name of the key that signs the blocks.
const processor = "the processor"

func (o *Options) genesis(tb testing.TB, app chain.App) *chain.Genesis {
	tb.Helper()
	g := &chain.Genesis{
		ChainID: chainID, ChainVersion: app.CodeVersion(), Created: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		Processor: chain.Processor{PublicKey: Account(processor)},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{},
	}
	if !o.Start.IsZero() {
		g.Created = o.Start.UTC()
	}
	for name, assets := range o.Balances {
		amounts := map[string]chain.Amount{}
		for asset, n := range assets {
			amounts[asset] = chain.NewAmount(n)
		}
		g.Balances[Account(name)] = amounts
	}
	if o.App != nil {
		section, err := json.Marshal(o.App)
		if err != nil {
			tb.Fatalf("section app of the genesis file: %v", err)
		}
		g.App = section
	}
	if o.Genesis != nil {
		o.Genesis(g)
	}
	return g
}
