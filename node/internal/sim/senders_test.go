package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/sim/checker"
	"github.com/baton-ha/baton/node/internal/sim/load"
)

var senderSeeds = flag.String("sender-seeds", "1-6", "range of seeds for TestSenders, as FIRST-LAST")

// TestSenders checks the exactly-once guarantees of client.Sender (T7). Payment services, with and without a
// persistence hook, share accounts on a chain with fees. They send identical payments, overdrafts and malformed
// orders, and crash and resume, while the cluster suffers the same faults as in TestSimulation. With an even seed, the
// nodes also prune their blocks. Every caller's result must agree with the final chain. Once the faults have ended and
// the accounts can pay for no-ops, every order must close unless its receipt is gone.
func TestSenders(t *testing.T) {
	if testing.Short() || raceEnabled {
		t.Skip("too long for -short and -race")
	}
	var from, to uint64
	if _, err := fmt.Sscanf(*senderSeeds, "%d-%d", &from, &to); err != nil || to < from {
		t.Fatalf("-sender-seeds %s: want FIRST-LAST", *senderSeeds)
	}
	total := map[string]int{}
	for seed := from; seed <= to; seed++ {
		problems, counts := runSenders(t, seed)
		if problems != "" {
			t.Errorf("%s\nrepeat it: go test ./node/internal/sim -run '^TestSenders$' -sender-seeds %d-%[2]d -log", problems, seed)
		}
		for event, n := range counts {
			total[event] += n
		}
	}
	t.Logf("total: %v", total)
	for _, event := range []string{
		"paid", "rejected", "gone", "abandoned", "no-ops", "refused no-ops", "re-signings", "resumes", "late requests",
		"malformed",
	} {
		if total[event] == 0 && to > from { // a single seed need not exercise every event
			t.Errorf("the runs did not exercise %q", event)
		}
	}
}

const (
	senderFaultsFor = 20 * time.Second
	equalAmount     = 5
	richBalance     = 1_000_000 // covers all orders in a run, except the overdrafts
	overdraftAmount = 10 * richBalance
	ampleFunds      = 1000 * overdraftAmount // covers the overdrafts too
)

// senderRun is one run of TestSenders. It reports violations through cluster.reportProblem.
type senderRun struct {
	c        *cluster
	ctx      context.Context
	random   *random
	calm     atomic.Bool // set when fault injection into the services has ended
	dropNext atomic.Bool // silently drop the next submission
	workers  sync.WaitGroup

	mu       sync.Mutex
	orders   []*order
	sent     map[block.Hash]*block.Tx
	noReplay map[block.Hash]bool
	results  []load.Op // the receipts and rejections of all calls
	counts   map[string]int
}

// runSenders runs one seed with the rules in breaks disabled. It returns the violations, and how often each event
// occurred.
func runSenders(t *testing.T, seed uint64, breaks ...string) (problems string, counts map[string]int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		rich, poor, bank := newKey(seed, 20, 0), newKey(seed, 20, 1), newKey(seed, 20, 2)
		o := Options{Seed: seed, Plan: randomSenderPlan(seed), Break: breaks}
		o.App = ledgerWithFee(o, map[chain.PublicKey]uint64{
			chain.PublicKey(publicKey(rich)): richBalance, chain.PublicKey(publicKey(bank)): 1000 * ampleFunds,
		})
		if *verbose {
			o.Log = os.Stderr
		}
		app, err := StartApp(o)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		r := &senderRun{
			c: app.c, ctx: ctx, random: newRandom(seed, 0), counts: map[string]int{},
			sent: map[block.Hash]*block.Tx{}, noReplay: map[block.Hash]bool{},
		}
		r.play(r.newServices(rich), r.newServices(poor), r.newService(bank, false))
		r.check()
		cancel()
		r.workers.Wait()
		app.Stop()
		problems, counts = strings.Join(app.Problems(), "\n"), r.counts
		t.Logf("seed %d: %v\n%v", seed, counts, o.Plan)
	})
	return problems, counts
}

// randomSenderPlan generates a plan like those of TestSimulation, but without a bridge, without the faults that depend
// on package load, and without disk failures, which leak goroutines.
func randomSenderPlan(seed uint64) *Plan {
	p := RandomPlan(seed, senderFaultsFor, "burst", "large", "late-client", "failing-disk", "full-disk")
	p.Bridge = false
	if seed%2 == 0 {
		p.Retention = 200 * time.Millisecond
	}
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool {
		return slices.ContainsFunc(bridgeKinds, func(k faultKind) bool { return k.name == f.Kind })
	})
	return p
}

// ledgerWithFee returns the built-in ledger with a fee of 1, and with enough versions for the upgrades of o.Plan.
func ledgerWithFee(o Options, balances map[chain.PublicKey]uint64) *Application {
	processor, root := newKey(o.Seed, 1, 0), chain.PublicKey(publicKey(newKey(o.Seed, 1, 1)))
	g := &chain.Genesis{
		ChainID: chainID, ChainVersion: firstVersion, Created: time.Now().UTC(), App: []byte(`{"fee":"1"}`),
		Processor: chain.Processor{PublicKey: chain.PublicKey(publicKey(processor))},
		Root:      chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{root}},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{},
	}
	for key, amount := range balances {
		g.Balances[key] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(amount)}
	}
	versions := []string{firstVersion}
	for i := range o.Plan.Faults {
		versions = append(versions, fmt.Sprintf("sim-%d", i+2))
	}
	return &Application{Genesis: g, Processor: processor, Versions: chain.Renamed(chain.Ledger{}, versions)}
}

// play runs the services while the plan's faults are injected. The rich account can always pay its fees. The poor
// account receives only small top-ups, so it often cannot pay for a no-op, and a payment that it could not afford may
// soon become valid.
func (r *senderRun) play(rich, poor []*service, bank *service) {
	prune := r.c.plan.Retention > 0
	shop := publicKey(newKey(r.c.seed, 20, 3))
	accounts := [][]*service{rich, poor}
	r.repeat(500*time.Millisecond, func() {
		services := accounts[r.random.int64N(2)]
		for range 1 + r.random.int64N(4) {
			amount := uint64(equalAmount)
			if r.random.int64N(6) == 0 {
				amount = overdraftAmount
			}
			s := services[r.random.int64N(int64(len(services)))]
			var o *order
			if r.random.int64N(6) == 0 {
				invalid := invalidOrders[r.random.int64N(int64(len(invalidOrders)))]
				o = r.placeMessage(s, []byte(invalid.message), false)
			} else {
				o = r.place(s, shop, amount, amount == equalAmount && services[0] == rich[0])
			}
			// Let the service's second instance pick up the same order.
			if s == services[0] && r.random.int64N(2) == 0 {
				r.workers.Go(func() { services[1].work(o) })
			}
		}
	})
	r.repeat(3*time.Second, func() { r.place(bank, publicKey(poor[0].key), 1+uint64(r.random.int64N(60)), true) })
	for _, s := range slices.Concat(rich, poor) {
		r.repeat(8*time.Second, func() {
			s.process.Load().kill()
			<-time.After(r.upTo(2 * time.Second))
			s.start()
		})
	}
	time.AfterFunc(senderFaultsFor, func() { r.calm.Store(true) })
	r.c.injectFaults()

	// Fund the poor account. Once fees can be paid, every order must settle.
	r.fund(bank, poor[0], richBalance)
	if !r.settle() {
		return
	}
	// A clock jump can delay pruning by hours.
	if prune && !slices.ContainsFunc(r.c.plan.Faults, func(f Fault) bool { return f.Kind == "clock-jump" }) {
		r.resumeAfterPruning(rich[0], shop)
	}
	// Test the no-ops. On a busy account, the next payment soon consumes a rejected payment's nonce. No payment
	// follows these two overdrafts, so only their no-ops prevent the replay below from executing them. The first is
	// stored by a hook, and the second's submission gets no response.
	r.place(rich[0], shop, overdraftAmount, false)
	r.settle()
	r.dropNext.Store(true)
	r.place(poor[len(poor)-1], shop, overdraftAmount, false)
	r.settle()
	r.fund(bank, rich[0], ampleFunds)
	r.fund(bank, poor[0], ampleFunds)
	r.replay()
	if !prune && len(r.ordersIn(orderGone)) > 0 {
		r.c.reportProblem("T4: a call got receipt_gone, although no receipt was pruned")
	}
}

// resumeAfterPruning makes a service resume a paid order whose receipt is gone, as if it had crashed before recording
// the result. Random crashes produce this situation only in some runs.
func (r *senderRun) resumeAfterPruning(s *service, shop ed25519.PublicKey) {
	o := r.place(s, shop, equalAmount, true)
	r.settle()
	r.c.await("I14: all nodes have the same height", r.c.settled())
	<-time.After(time.Minute) // snapshot downloads hold blocks for this long
	paidBy := r.c.machines[0].height()
	r.c.await("the order's block is pruned", func() bool {
		r.place(s, shop, equalAmount, true) // only new blocks make a block older
		return !r.settle() || r.c.pruned(paidBy)
	})
	r.mu.Lock()
	o.state = orderOpen
	r.mu.Unlock()
	r.workers.Go(func() { s.work(o) })
	r.settle()
}

// newServices returns the three services that share an account: two instances with a hook and a shared database, and
// one without a hook.
func (r *senderRun) newServices(key ed25519.PrivateKey) []*service {
	return []*service{r.newService(key, true), r.newService(key, true), r.newService(key, false)}
}

func (r *senderRun) newService(key ed25519.PrivateKey, hooked bool) *service {
	s := &service{run: r, key: key, hooked: hooked}
	s.start()
	return s
}

func (r *senderRun) newClient(urls []string, network *http.Client) *client.Client {
	cl, err := client.New(urls, client.Options{HTTP: network})
	if err != nil {
		panic(err)
	}
	return cl
}

// place gives a service a new order.
func (r *senderRun) place(s *service, to ed25519.PublicKey, amount uint64, affordable bool) *order {
	message, err := client.Transfer{To: to, Amount: strconv.FormatUint(amount, 10)}.Message()
	if err != nil {
		panic(err)
	}
	return r.placeMessage(s, message, affordable)
}

func (r *senderRun) placeMessage(s *service, message []byte, affordable bool) *order {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &order{id: len(r.orders), message: message, affordable: affordable, state: orderOpen}
	r.orders = append(r.orders, o)
	r.workers.Go(func() { s.work(o) })
	return o
}

// fund pays amount into a service's account. It pays again if receipt_gone leaves the outcome unknown.
func (r *senderRun) fund(bank, to *service, amount uint64) {
	o := r.place(bank, publicKey(to.key), amount, true)
	r.c.await("I14: an account is funded", func() bool {
		if slices.Contains(r.ordersIn(orderGone), o) {
			o = r.place(bank, publicKey(to.key), amount, true)
		}
		return slices.Contains(r.ordersIn(orderPaid), o)
	})
}

// settle waits until no order is open, and all calls have returned.
func (r *senderRun) settle() bool {
	if !r.c.await("I14: all orders are settled", func() bool { return len(r.ordersIn(orderOpen)) == 0 }) {
		return false
	}
	r.workers.Wait()
	return true
}

func (r *senderRun) ordersIn(state orderState) []*order {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.orders), func(o *order) bool { return o.state != state })
}

// replay resubmits every transaction that was ever sent, except those in r.noReplay.
func (r *senderRun) replay() {
	r.mu.Lock()
	txs := slices.DeleteFunc(slices.Collect(maps.Values(r.sent)), func(tx *block.Tx) bool { return r.noReplay[tx.Hash()] })
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(r.ctx, recoveryLimit)
	defer cancel()
	for _, got := range r.newClient(r.c.urls(), r.c.http).SubmitAll(ctx, txs, api.WaitFinal) {
		if errors.Is(got.Err, client.ErrUnknownOutcome) || errors.Is(got.Err, client.ErrUnavailable) {
			r.c.reportProblem("I14: replay: %v", got.Err)
			return
		}
	}
}

// gotReceipt records the receipt of a call whose last transaction was tx.
func (r *senderRun) gotReceipt(o *order, tx *block.Tx, receipt client.Receipt) {
	if tx == nil || tx.Hash() != receipt.Hash || !bytes.Contains(tx.Payload, o.message) {
		r.c.reportProblem("I16: order %d got the receipt of another transaction, %s", o.id, receipt.Hash)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results = append(r.results, load.Op{Kind: load.Transfer, Hash: receipt.Hash, Outcome: load.Done, Receipt: receipt})
}

// gotRejection records that a call was rejected. tx is the call's last transaction.
//
// behindGap means that tx was rejected because an earlier nonce was missing. If no copy of such a transaction exists,
// the sender does not cancel it with a no-op. Its nonce may stay unused until the end of the run, so the sender's
// guarantee (T7) does not protect it from a replay.
func (r *senderRun) gotRejection(tx *block.Tx, behindGap bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noReplay[tx.Hash()] = behindGap
	// Leave Call at 0, so that the checker does not excuse an execution because of a later submission. A rejection from
	// a sender must be final.
	r.results = append(r.results, load.Op{Kind: load.Transfer, Hash: tx.Hash(), Outcome: load.Rejected, Return: r.c.now()})
}

// check compares the results of all calls, and the orders, with the final chain.
func (r *senderRun) check() {
	c := r.c
	c.await("I14: all nodes have the same height", c.settled())
	var nodes []checker.Source
	for i, url := range c.urls() {
		nodes = append(nodes, c.all()[i].source(r.newClient([]string{url}, c.http)))
	}
	ctx, cancel := context.WithTimeout(r.ctx, recoveryLimit)
	defer cancel()
	final, verdicts, err := checker.CheckChains(ctx, c.genesis, nodes, c.apps()...)
	if err != nil {
		c.reportProblem("I14: %v", err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Each executed payment must be the latest transaction of exactly one order.
	owners := map[block.Hash][]int{}
	for _, o := range r.orders {
		r.counts[string(o.state)]++
		if o.tx != nil {
			owners[o.tx.Hash()] = append(owners[o.tx.Hash()], o.id)
		}
	}
	ops := slices.Clone(r.results)
	for hash, tx := range r.sent {
		ops = append(ops, load.Op{Kind: load.Transfer, Hash: hash})
		switch {
		case !final.Has(hash):
		case bytes.Contains(tx.Payload, []byte(`"type":"`+chain.Noop+`"`)):
			r.counts["no-ops"]++
		case len(owners[hash]) == 0:
			c.reportProblem("I16: payment %s was executed, but its order was signed again", hash)
		case len(owners[hash]) > 1:
			c.reportProblem("I16: the orders %v share one payment, %s", owners[hash], hash)
		}
	}
	for _, text := range (&Report{Verdicts: append(verdicts, final.CheckReceipts(ops, nil))}).Violations() {
		c.reportProblem("%s", text)
	}
}

// repeat calls f at random intervals of up to longest, until r.calm is set.
func (r *senderRun) repeat(longest time.Duration, f func()) {
	r.c.after(r.upTo(longest), func() {
		if !r.calm.Load() {
			f()
			r.repeat(longest, f)
		}
	})
}

func (r *senderRun) upTo(d time.Duration) time.Duration {
	return time.Duration(r.random.int64N(int64(d)))
}

// faultStrikes randomly decides whether a request or a database write should fail.
func (r *senderRun) faultStrikes() bool { return !r.calm.Load() && r.random.int64N(15) == 0 }

func (r *senderRun) count(event string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[event]++
}
