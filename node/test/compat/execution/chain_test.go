package execution

import (
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// wallet is a key, and the account whose ID it is.
type wallet struct {
	key ed25519.PrivateKey
	id  chain.PublicKey
}

func newWallet(name string) wallet {
	seed := sha256.Sum256([]byte(name))
	key := ed25519.NewKeyFromSeed(seed[:])
	return wallet{key, chain.PublicKey(block.KeyOf(key))}
}

func (w wallet) sign(payload string) *block.Tx { return block.SignTx(w.key, []byte(payload)) }

var (
	alice      = newWallet("alice") // has 1,000,000 native and 50 gold
	bob        = newWallet("bob")   // has 1,000 native
	nobody     = newWallet("nobody")
	processor  = newWallet("processor")
	timekeeper = newWallet("baton/timekeeper/v1")

	unsafeKey   = chain.PublicKey{}  // has a small order
	offCurveKey = chain.PublicKey{2} // safe, but nobody can sign for it
)

func newGenesis() *chain.Genesis {
	return &chain.Genesis{
		ChainID: "frozen", ChainVersion: "1", Created: time.Date(2026, 1, 2, 3, 4, 5, 678_900_000, time.UTC),
		Processor: chain.Processor{PublicKey: processor.id},
		Balances: map[chain.PublicKey]map[string]chain.Amount{
			alice.id: {"native": chain.NewAmount(1_000_000), "gold": chain.NewAmount(50)},
			bob.id:   {"native": chain.NewAmount(1000)},
		},
	}
}

type handler = func(ctx *chain.Context) error

// call is the message that runs a handler from [testChain.define].
type call struct {
	Name string `json:"name"`
	Pad  string `json:"pad,omitempty"`
}

// testChain is a chain at one block. It is a value: executing a block returns another testChain, so many cases can
// start from the same state.
type testChain struct {
	t                *testing.T
	leader, follower *statemachine.Executor
	handlers         map[string]handler // shared by all blocks of the chain
	genesis          block.Hash
	state            *statemachine.State
	delay            time.Duration // from the latest block to the next
}

// newChain starts a chain. Without apps, it runs version "1" of an application named "test". That name and the handler
// for [call] are added to every App that has no name.
func newChain(t *testing.T, g *chain.Genesis, apps ...chain.App) testChain {
	t.Helper()
	c, err := startChain(t, g, apps...)
	must(t, err)
	return c
}

func startChain(t *testing.T, g *chain.Genesis, apps ...chain.App) (c testChain, err error) {
	t.Helper()
	c = testChain{t: t, handlers: map[string]handler{}, delay: time.Second}
	if apps = slices.Clone(apps); len(apps) == 0 {
		apps = []chain.App{{Version: "1"}}
	}
	run := chain.On("call", func(ctx *chain.Context, m call) error { return c.handlers[m.Name](ctx) })
	for i, app := range apps {
		if app.Name == "" {
			apps[i].Name, apps[i].Handlers = "test", append(chain.Handlers{run}, app.Handlers...)
		}
	}
	if c.leader, err = statemachine.New(g, apps...); err != nil {
		return c, err
	}
	if c.follower, err = statemachine.New(g, apps...); err != nil {
		return c, err
	}
	if _, c.state, err = c.leader.Genesis(nil); err != nil {
		return c, err
	}
	c.genesis = c.state.BlockHash()
	return c, nil
}

// after returns the chain with its next block d after the latest block.
func (c testChain) after(d time.Duration) testChain {
	c.delay = d
	return c
}

// define makes a message that runs fn. It replaces any earlier handler of that name.
func (c testChain) define(name string, fn handler) call {
	c.handlers[name] = fn
	return call{Name: name}
}

// message is like define, but returns JSON.
func (c testChain) message(name string, fn handler) string {
	return fmt.Sprintf(`{"type":"call","name":%q}`, c.define(name, fn).Name)
}

const noop = `{"type":"noop"}`

// payload returns a payload with the next nonce of from. fields is empty, or starts with a comma.
func (c testChain) payload(from wallet, fields string, messages ...string) string {
	c.t.Helper()
	nonce, err := c.state.Nonce(from.id)
	must(c.t, err)
	return fmt.Sprintf(`{"chain_id":"frozen","public_key":"%s","nonce":%d,"messages":[%s]%s}`,
		from.id, nonce, strings.Join(messages, ","), fields)
}

func (c testChain) tx(from wallet, messages ...string) *block.Tx {
	c.t.Helper()
	return from.sign(c.payload(from, "", messages...))
}

// send executes a block with one transaction.
func (c testChain) send(from wallet, messages ...string) outcome {
	c.t.Helper()
	return c.build(c.tx(from, messages...))
}

// sendWith is like send, with further fields in the payload.
func (c testChain) sendWith(from wallet, fields string, messages ...string) outcome {
	c.t.Helper()
	return c.build(from.sign(c.payload(from, fields, messages...)))
}

// run executes a block with one transaction from alice, whose handler is fn.
func (c testChain) run(fn handler) outcome {
	c.t.Helper()
	return c.send(alice, c.message("main", fn))
}

// prepared returns the chain after a block that only sets up other cases.
func (o outcome) prepared() testChain {
	o.next.t.Helper()
	must(o.next.t, o.reason)
	return o.next
}

// build lets the leader build a block from txs and any scheduled messages that are due. The verdict lists what became
// of each transaction, the size of the block if the leader has added transactions, and the types of the events. The
// test fails unless a follower agrees with the leader.
func (c testChain) build(txs ...*block.Tx) outcome {
	c.t.Helper()
	var candidates []*statemachine.Tx
	for _, p := range c.leader.ParseAll(txs) {
		if p.Fault != nil {
			c.checkRefused(txs)
			return outcome{verdict: faultVerdict(p.Fault), reason: p.Fault, next: c}
		}
		candidates = append(candidates, p.Tx)
	}
	b, state, results := c.propose(candidates)
	o := outcome{next: c}
	var words []string
	included := 0
	for _, r := range results {
		switch {
		case r.Outcome == statemachine.OutcomeIncluded:
			words = append(words, "included")
			included++
		case r.Err != nil:
			words = append(words, faultVerdict(r.Err))
			o.reason = r.Err
		default:
			words = append(words, "deferred")
		}
	}
	if included > 2 && included == len(results) {
		words = []string{"all included"}
	}
	if b == nil {
		c.checkRefused(txs)
		o.verdict = cmp.Or(strings.Join(words, " "), "no block")
		return o
	}
	if len(b.Txs) > included {
		words = append(words, fmt.Sprintf("txs=%d", len(b.Txs)))
	}
	if events := state.Events(); events != nil {
		var types []string
		for _, e := range events.List {
			types = append(types, fmt.Sprintf("%.20s", e.Type))
		}
		slices.Sort(types)
		words = append(words, "events="+strings.Join(slices.Compact(types), ","))
	}
	received, err := block.Decode(b.Encode())
	must(c.t, err)
	o.next.state, err = c.follower.Apply(c.state, received)
	must(c.t, err)
	o.next.delay = time.Second
	o.verdict, o.hash = strings.Join(words, " "), shortHash(b.Hash())
	return o
}

// propose calls Build until it no longer needs an oracle response.
func (c testChain) propose(txs []*statemachine.Tx) (*block.Block, *statemachine.State, []statemachine.TxResult) {
	c.t.Helper()
	spec := statemachine.BuildSpec{
		Proposer: "node1", Term: 3, NowMs: c.state.TimeMs() + c.delay.Milliseconds(), Key: processor.key,
		Responses: map[block.Hash][]statemachine.OracleResponse{},
	}
	for {
		b, state, results, err := c.leader.Build(c.state, spec, txs)
		must(c.t, err)
		i := slices.IndexFunc(results, func(r statemachine.TxResult) bool { return r.Outcome == statemachine.OutcomeLoading })
		if i < 0 {
			return b, state, results
		}
		response, _ := c.leader.Fetch(c.t.Context(), c.state.ChainVersion(), nil, results[i].Request) // sets Failed
		spec.Responses[txs[i].Hash()] = append(spec.Responses[txs[i].Hash()], response)
	}
}

// checkRefused fails the test if a follower would execute transactions that the leader has rejected.
func (c testChain) checkRefused(txs []*block.Tx) {
	c.t.Helper()
	fitsNoBlock := func(tx *block.Tx) bool { return len(tx.Payload) > 1<<20 || len(tx.Signatures) > 16 }
	if len(txs) > 0 && !slices.ContainsFunc(txs, fitsNoBlock) && c.forge(txs...).reason == nil {
		c.t.Errorf("a follower executes a transaction that the leader rejects: %.300s", txs[0].Payload)
	}
}

// forge gives a follower a block with exactly these transactions, which an honest leader might never build. Its state
// root is wrong, so the verdict "executed" means that the follower found no other fault.
func (c testChain) forge(txs ...*block.Tx) outcome {
	c.t.Helper()
	_, err := c.follower.Apply(c.state, block.New(c.nextHeader(), txs))
	if !statemachine.IsInvalidBlock(err) {
		c.t.Fatalf("a block without a state root: got %v, want an invalid block", err)
	}
	if fault, ok := errors.AsType[*statemachine.TxError](err); ok {
		return outcome{verdict: "refused: " + faultVerdict(fault), reason: fault}
	}
	return outcome{verdict: "executed"}
}

// nextHeader returns the header of the next block, without the results of its execution.
func (c testChain) nextHeader() block.Header {
	return block.Header{
		ChainID: "frozen", Genesis: c.genesis, Height: c.state.Height() + 1, Parent: c.state.BlockHash(),
		TimeMs: c.state.TimeMs() + c.delay.Milliseconds(), ChainVersion: c.state.ChainVersion(),
	}
}

// faultVerdict returns the codes of a rejection. They show that a case is rejected by the rule that it is meant for.
func faultVerdict(fault *statemachine.TxError) string {
	return strings.TrimSuffix(fault.Kind.String()+"/"+fault.AppCode, "/")
}

// validity returns the outcome of a check that produces no block.
func validity(err error) outcome {
	if err != nil {
		return outcome{verdict: "invalid", reason: err}
	}
	return outcome{verdict: "valid"}
}

func shortHash(h block.Hash) string { return h.String()[:16] }

// text returns a string of n letters.
func text(n int) string { return strings.Repeat("x", n) }

// list returns n copies of a JSON value, separated by commas.
func list(value string, n int) string { return strings.TrimSuffix(strings.Repeat(value+",", n), ",") }

// observe stores values in the state, so that the block's hash covers what a handler has seen.
func observe(ctx *chain.Context, values ...any) error {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return ctx.Set([]byte("observed"), sum[:])
}

// spend makes n state accesses.
func spend(ctx *chain.Context, n int) error {
	for range n {
		if _, _, err := ctx.Get([]byte("absent")); err != nil {
			return err
		}
	}
	return nil
}

func succeed(*chain.Context) error { return nil }

func reject(*chain.Context) error { return chain.Reject("refused", "the handler refuses") }

func fail(*chain.Context) error { return errors.New("the handler fails") }

func panics(*chain.Context) error { panic("the handler has a bug") }

// set returns a handler that writes a value of the given size.
func set(key string, size int) handler {
	return func(ctx *chain.Context) error { return ctx.Set([]byte(key), []byte(text(size))) }
}

// all returns a handler that calls steps in order, until one of them fails.
func all(steps ...handler) handler {
	return func(ctx *chain.Context) error {
		for _, step := range steps {
			if err := step(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// ignoring returns a handler that calls fn and succeeds even if fn fails.
func ignoring(fn handler) handler {
	return func(ctx *chain.Context) error {
		_ = fn(ctx)
		return nil
	}
}

// try returns a handler that calls steps inside [chain.Context.Try].
func try(steps ...handler) handler {
	return func(ctx *chain.Context) error { return ctx.Try(func() error { return all(steps...)(ctx) }) }
}
