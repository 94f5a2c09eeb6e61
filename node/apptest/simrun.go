package apptest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/sim"
	"github.com/baton-ha/baton/raftify/wait"
)

// failure is the first thing that has gone wrong in a run.
type failure struct{ kind, text string }

// The kinds of failures. A shorter run counts only if it has the same kind.
const (
	brokenRule       = "the rule is broken"
	appPanics        = "the application panics"
	notDeterministic = "the application is not deterministic"
	unreadableMap    = "the state cannot be read"
	indexFails       = "the application's index fails"
	clusterFails     = "the cluster fails"
	wrongAnswer      = "a client got a wrong answer"
	badSimulation    = "the simulation cannot run"
)

const (
	// followEvery is how often a run asks a node for new blocks.
	followEvery = 50 * time.Millisecond
	// The shares of the clients that send their signed transaction again, and that sign their message twice.
	repeatShare, twiceShare = 0.25, 0.1
)

// simRun is one run of a simulation. The goroutine of execute takes the steps. Each transaction has a goroutine, and
// one more follows the chain with an executor of its own.
type simRun struct {
	*simulator
	seed  uint64
	plan  *sim.Plan
	began time.Time

	cluster *sim.AppRun
	client  *client.Client
	ex      *chain.Executor
	indexer indexer            // of the goroutine that follows the chain
	worker  string             // the public key of the worker
	end     context.CancelFunc // ends the steps and the clients
	clients sync.WaitGroup
	turns   map[string]chan struct{} // by account: closed when its newest transaction has its answer
	steps   []*step
	sent    []*sentTx

	mu      sync.Mutex
	failure *failure
	state   *chain.State
	blocks  []*block.Block             // that lead to state
	places  map[block.Hash]api.Receipt // of all transactions in the chain
	seen    seenValues
	work    []*step // the transactions of the application's worker, at the time when the run saw them
}

// step is a step of the plan that was taken.
type step struct {
	sim.Fault
	began time.Duration
	text  string    // of a fault
	txs   []*sentTx // of a client
}

// ofMachine reports whether the application can notice the step only by the order and the timing of transactions.
func (s *step) ofMachine() bool {
	return !slices.Contains([]string{sim.Send, "upgrade", "time-passes"}, s.Kind)
}

func (s *step) String() string {
	switch len(s.txs) {
	case 0:
		return s.text
	case 1:
		return s.txs[0].String()
	}
	return fmt.Sprintf("%v; signs it again: %s", s.txs[0], s.txs[1].outcome)
}

// sentTx is a transaction of a client. Its goroutine writes it.
type sentTx struct {
	from    string
	message json.RawMessage
	outcome string
	hash    block.Hash
	final   bool
	receipt api.Receipt
}

func (s *sentTx) String() string { return fmt.Sprintf("%s sends %s: %s", s.from, s.message, s.outcome) }

// fail records the first failure, and ends the run.
func (r *simRun) fail(kind, format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failure == nil {
		r.failure = &failure{kind, r.names(fmt.Sprintf(format, args...))}
	}
	r.end()
}

// execute runs the plan. It is called in a bubble.
func (r *simRun) execute(t *testing.T) {
	t.Helper()
	ctx, end := context.WithCancel(t.Context())
	r.end = end
	r.indexer.dir = t.TempDir()
	defer end()
	g := r.genesis(t, r.versions[0])
	wait.Sleep(ctx, time.Until(g.Created)) // virtual time begins in 2000
	if err := r.start(g); err != nil {
		r.fail(badSimulation, "%v", err)
		return
	}
	defer r.cluster.Stop()
	r.began = time.Now()
	var following sync.WaitGroup
	following.Go(func() { r.follow(ctx) })
	defer following.Wait()
	defer end()

	r.takeSteps(ctx)
	r.clients.Wait()
	if ctx.Err() != nil {
		return
	}
	newest := r.cluster.Settle()
	r.checkCluster()
	for _, s := range r.sent {
		newest = max(newest, s.receipt.Height)
	}
	for deadline := time.Now().Add(patience); r.newestState().Height() < newest && wait.Sleep(ctx, followEvery); {
		if time.Now().After(deadline) {
			r.fail(clusterFails, "no node returns block %d", r.newestState().Height()+1)
		}
	}
	r.checkAnswers()
}

func (r *simRun) start(g *chain.Genesis) (err error) {
	r.turns = map[string]chan struct{}{}
	r.places = map[block.Hash]api.Receipt{}
	r.seen = seenValues{}
	if r.ex, err = chain.New(g, r.versions...); err != nil {
		return err
	}
	if r.indexer.genesis, r.state, err = r.ex.Genesis(nil); err != nil {
		return err
	}
	r.indexer.first = r.state
	r.cluster, err = sim.StartApp(sim.Options{
		Seed: r.seed, Plan: r.plan,
		App: &sim.Application{Genesis: g, Processor: Key(processor), Versions: r.versions},
		Tune: func(cfg *node.Config) {
			cfg.AppKey = Key(Worker)
			if r.Node != nil {
				r.Node(cfg)
			}
			if cfg.AppKey != nil {
				r.worker = block.KeyOf(cfg.AppKey).String()
			}
		},
	})
	if err == nil {
		r.client, err = r.newClient(r.cluster.URLs()...)
	}
	return err
}

func (r *simRun) newClient(urls ...string) (*client.Client, error) {
	return client.New(urls, client.Options{HTTP: r.cluster.HTTP()})
}

func (r *simRun) takeSteps(ctx context.Context) {
	last := time.Duration(0)
	for i, f := range r.plan.Faults {
		if r.checkCluster(); !wait.Sleep(ctx, f.At-last) {
			return
		}
		last = f.At
		s := &step{Fault: f, began: time.Since(r.began)}
		if f.Kind == sim.Send {
			r.beginSend(ctx, s)
		} else {
			s.text = r.cluster.Inject(i)
		}
		if s.text != "" || s.txs != nil {
			r.steps = append(r.steps, s)
		}
	}
	wait.Sleep(ctx, max(r.plan.For-last, time.Second)) // for the application's own work
}

func (r *simRun) checkCluster() {
	if problems := r.cluster.Problems(); len(problems) > 0 {
		r.fail(clusterFails, "%s", problems[0])
	}
}

func (r *simRun) newestState() *chain.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

// draw returns the message of a step, nil for none.
func (r *simRun) draw(s *step) (from string, message json.RawMessage, err error) {
	st := r.newestState()
	versions := runningFirst(r.versions, st.ChainVersion())
	rng := rand.New(rand.NewPCG(r.seed, uint64(s.ID)))
	var m any
	if r.Next != nil {
		err = protect(func() error {
			from, m = r.Next(r.reader(st), rng)
			return nil
		})
	}
	if app, ok := versions[0].(chain.Describer); ok && m == nil && len(app.Messages()) > 0 {
		r.mu.Lock()
		from, m = newDrawer(rng, r.Balances, r.seen, time.UnixMilli(st.TimeMs())).message(app)
		r.mu.Unlock()
	}
	if m == nil || err != nil {
		return "", nil, err
	}
	texts, err := encodeMessages(versions, []any{m})
	if err != nil {
		return "", nil, err
	}
	return from, texts[0], nil
}

// protect turns a panic of the test's own code into an error.
func protect(fn func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return fn()
}

// beginSend starts the client of a step. The transactions of an account are sent one after the other.
func (r *simRun) beginSend(ctx context.Context, s *step) {
	from, message, err := r.draw(s)
	if err != nil {
		r.fail(badSimulation, "the next message: %v", err)
	}
	if message == nil {
		return
	}
	s.txs = []*sentTx{{from: from, message: message, outcome: "no answer yet"}}
	if s.Force < twiceShare {
		s.txs = append(s.txs, new(*s.txs[0]))
	}
	r.sent = append(r.sent, s.txs...)
	before, done := r.turns[from], make(chan struct{})
	r.turns[from] = done
	r.clients.Go(func() {
		defer close(done)
		if before != nil {
			<-before
		}
		for _, tx := range s.txs {
			r.send(ctx, tx, s.Force > 1-repeatShare)
		}
	})
}

// send sends a transaction until it has an answer. With repeat the client misses that answer, and asks again.
func (r *simRun) send(run context.Context, s *sentTx, repeat bool) {
	ctx, cancel := context.WithTimeout(run, patience)
	defer cancel()
	key := Account(s.from)
	account, err := r.client.Account(ctx, key[:])
	var tx *block.Tx
	if err == nil {
		tx, err = client.Build(client.Chain{ID: r.newestState().ChainID()}, Key(s.from), account.Nonce, 0, s.message)
	}
	if err == nil {
		s.receipt, err = r.client.Submit(ctx, tx)
	}
	refused, answered := errors.AsType[*client.APIError](err)
	switch {
	case err == nil:
		s.hash = tx.Hash()
		s.final = true
		s.outcome = fmt.Sprintf("in block %d", s.receipt.Height)
		if repeat {
			r.clients.Go(func() { r.repeat(run, tx, s.receipt) })
		}
	case run.Err() != nil:
	case !answered || ctx.Err() != nil:
		r.fail(clusterFails, "%v: %v", s, err)
	default:
		s.outcome = "rejected, " + refused.Message
		r.checkReason(refused.Message, s.String())
	}
}

// checkReason fails the run if the reason for a rejection is a fault of the application, and not one of its rules.
func (r *simRun) checkReason(reason, of string) {
	if strings.Contains(reason, "the application panicked") {
		r.fail(appPanics, "%s", of)
	} else if strings.Contains(reason, notDeterministic) {
		r.fail(notDeterministic, "%s", of)
	} else if mapChanged(reason) {
		r.fail(unreadableMap, "%s", of)
	}
}

// repeat sends a final transaction again a second later.
func (r *simRun) repeat(run context.Context, tx *block.Tx, first api.Receipt) {
	ctx, cancel := context.WithTimeout(run, patience)
	defer cancel()
	wait.Sleep(ctx, time.Second)
	again, err := r.client.Submit(ctx, tx)
	if run.Err() != nil || client.IsCode(err, api.CodeReceiptGone) { // days may have passed
		return
	}
	if err != nil || again.Height != first.Height || again.Index != first.Index {
		r.fail(wrongAnswer, "%s is in block %d, and then the answer is block %d (%v)", tx.Payload, first.Height,
			again.Height, err)
	}
}

// checkAnswers compares the receipts with the chain.
func (r *simRun) checkAnswers() {
	for _, s := range r.sent {
		r.mu.Lock()
		place := r.places[s.hash]
		r.mu.Unlock()
		if s.final && (place.BlockHash != s.receipt.BlockHash || place.Index != s.receipt.Index) {
			r.fail(wrongAnswer, "%v, but the chain does not have it there", s)
		}
	}
}

// follow executes and checks all blocks until ctx ends. It asks one node after the other.
func (r *simRun) follow(ctx context.Context) {
	var nodes []*client.Client
	for _, url := range r.cluster.URLs() {
		c, err := r.newClient(url)
		if err != nil {
			r.fail(badSimulation, "%v", err)
			return
		}
		nodes = append(nodes, c)
	}
	r.checkRule(r.newestState())
	defer r.indexer.close()
	for i := 0; wait.Sleep(ctx, followEvery); i++ {
		asking, cancel := context.WithTimeout(ctx, followEvery)
		blocks, _ := nodes[i%len(nodes)].Blocks(asking, r.newestState().Height()+1, 100) // the node may be down
		cancel()
		for _, b := range blocks {
			if ctx.Err() == nil {
				r.apply(context.WithoutCancel(ctx), b.Raw())
			}
		}
	}
}

func (r *simRun) apply(ctx context.Context, b *block.Block) {
	parent := r.newestState()
	next, err := r.ex.Apply(parent, b)
	if err != nil {
		r.fail(notDeterministic, "%v", r.ex.Diagnose(parent, b, block.Result{}))
		return
	}
	r.mu.Lock()
	r.state = next
	r.blocks = append(r.blocks, b)
	for i, tx := range b.Txs {
		r.places[tx.Hash()] = api.Receipt{BlockHash: b.Hash(), Index: uint32(i)}
		var payload struct {
			Sender   string            `json:"public_key"`
			Messages []json.RawMessage `json:"messages"`
		}
		_ = json.Unmarshal(tx.Payload, &payload) // the chain has read it
		for _, m := range payload.Messages {
			r.seen.add(m)
		}
		if payload.Sender == r.worker {
			text := fmt.Sprintf("the worker of %s has sent %s: in block %d", b.Header.Proposer, payload.Messages,
				b.Header.Height)
			r.work = append(r.work, &step{began: time.Since(r.began), text: text})
		}
	}
	var events []block.Event
	if next.Events() != nil {
		events = next.Events().List
	}
	for _, e := range events {
		r.seen.add(e.Fields)
	}
	r.mu.Unlock()
	for _, e := range events {
		if e.Type == chain.EventDueFailed || e.Type == chain.EventDuePostponed {
			r.checkReason(string(e.Fields), fmt.Sprintf("a scheduled message in block %d: %s", b.Header.Height,
				e.Fields))
		}
	}
	r.checkRule(next)
	r.checkState(ctx, next)
	if rec, err := r.ex.Record(parent, b); err == nil { // Apply has just read the same state
		r.warnings.add(rec.Usage())
	}
	newestFirst := slices.Clone(r.versions)
	slices.Reverse(newestFirst)
	if err := r.indexer.add(ctx, b, next.Events(), newestFirst); err != nil {
		r.fail(indexFails, "%v", err)
	}
}

// replay executes the blocks of a run once more.
func (r *simRun) replay() {
	if r.failure != nil {
		return
	}
	if err := executeAgain(r.ex, r.indexer.first, r.blocks); err != nil {
		r.failure = &failure{notDeterministic, fmt.Sprint("at another date, and ", err)}
	}
}

// checkState checks the maps of the version that has written a state, and those of the next one, which may come after
// any block. During a migration the next one would have to wait for its end.
func (r *simRun) checkState(ctx context.Context, st *chain.State) {
	i := slices.IndexFunc(r.versions, func(a chain.App) bool { return a.CodeVersion() == st.AppVersion() })
	versions := r.versions[i:min(i+2, len(r.versions))]
	if st.Migration() != nil {
		versions = versions[:1]
	}
	if err := checkMigration(st); err != nil {
		r.fail(unreadableMap, "%v", err)
	}
	for _, v := range versions {
		if err := checkState(ctx, r.ex, st, v.CodeVersion()); err != nil {
			r.fail(unreadableMap, "%v", err)
		}
	}
}

func (r *simRun) checkRule(st *chain.State) {
	if err := protect(func() error { return r.check(r.reader(st)) }); err != nil {
		r.fail(brokenRule, "after block %d: %v", st.Height(), err)
	}
}
