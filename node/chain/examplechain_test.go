package chain_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// exampleChain stands in for an apptest.Chain, so that the tests of this package do not compile a whole node. It
// panics where a test would fail.
type exampleChain struct {
	key      ed25519.PrivateKey // the processor key
	genesis  *chain.Genesis
	app      chain.App
	executor *chain.Executor
	state    *chain.State
	nowMs    int64
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func exampleKey(name string) (ed25519.PrivateKey, chain.PublicKey) {
	seed := sha256.Sum256([]byte(name))
	key := ed25519.NewKeyFromSeed(seed[:])
	return key, chain.PublicKey(key.Public().(ed25519.PublicKey))
}

func startChain(app chain.App) *exampleChain {
	key, processor := exampleKey("processor")
	genesis := &chain.Genesis{
		ChainID: "example", ChainVersion: app.Version, Created: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		Processor: chain.Processor{PublicKey: processor},
	}
	executor, err := chain.New(genesis, app)
	check(err)
	_, state, err := executor.Genesis(nil)
	check(err)
	return &exampleChain{key: key, genesis: genesis, app: app, executor: executor, state: state, nowMs: state.TimeMs()}
}

func (c *exampleChain) Reader() chain.Reader { return c.state.View(c.app.Name) }
func (c *exampleChain) Migrating() bool      { return c.state.Migration() != nil }

func (c *exampleChain) Send(from string, message any) {
	text, err := chain.EncodeMessage(c.app, message)
	check(err)
	key, account := exampleKey(from)
	nonce, err := c.state.Nonce(account)
	check(err)
	const payload = `{"chain_id":"example","public_key":"%s","nonce":%d,"messages":[%s]}`
	tx, err := c.executor.Parse(block.SignTx(key, fmt.Appendf(nil, payload, account, nonce, text)))
	check(err)
	c.addBlock(tx)
}

func (c *exampleChain) Wait(d time.Duration) {
	endMs := c.nowMs + d.Milliseconds()
	for dueMs, ok := c.state.NextDue(); ok && dueMs <= endMs; dueMs, ok = c.state.NextDue() {
		c.nowMs = dueMs
		c.addBlock()
	}
	c.nowMs = endMs
}

func (c *exampleChain) Upgrade(next chain.App) {
	executor, err := chain.New(c.genesis, next, c.app)
	check(err)
	c.executor, c.app = executor, next
	for _, typ := range []string{chain.ProposeUpgrade, chain.InitiateUpgrade, chain.ActivateUpgrade} {
		tx, err := executor.SignUpgrade(c.state, c.key, chain.UpgradeMessage{Type: typ, Version: next.Version})
		check(err)
		c.addBlock(tx)
	}
}

func (c *exampleChain) addBlock(txs ...*chain.Tx) {
	_, next, results, err := c.executor.Build(c.state, chain.BuildSpec{NowMs: c.nowMs}, txs)
	check(err)
	for _, result := range results {
		if result.Outcome != chain.OutcomeIncluded {
			panic(result.Err)
		}
	}
	c.state = next
}
