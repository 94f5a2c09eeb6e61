package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// This file tests what `check --stop` and /readyz promise, while nodes are alive but of little use. It stops a node
// that the check approves, and sends requests to the nodes that claim to be ready.

const (
	// readyFor is how long a node must have been ready before we demand that it serves a client.
	readyFor = 3 * time.Second
	// requestLimit is how long a ready node may take to complete a payment.
	requestLimit = 10 * time.Second
	// largePacketDetectionTime replaces detectionTime for a link that loses only large packets, which ordinary traffic
	// may not exercise. The nodes test their links for this about twice a minute.
	largePacketDetectionTime = time.Minute
)

var promiseKind = faultKind{"trust-checks", []int{1}, 0, 5 * time.Second, (*cluster).trustChecks}

// subtleFaults leave a node running and connected to the election, unlike most of lastingFaults.
var subtleFaults = []lastingFault{
	(*cluster).computeWrongResults,
	(*cluster).repairAfterRefusal,
	(*cluster).closePeerPortTo,
	(*cluster).loseLargePackets,
	(*cluster).moveFarAway,
	(*cluster).stallCatchUp,
	lastingDiskFault(simulated.DiskFault{Full: true}),
}

// RandomPromisePlan generates a short plan that tests the promises of `check --stop` and /readyz. Up to two ordinary
// faults come first, so that the cluster has some history.
func RandomPromisePlan(seed uint64) *Plan {
	rng := rand.New(rand.NewPCG(seed, 12))
	p := &Plan{
		Nodes: oneOf(rng, 3, 3, 3, 5), Replicas: oneOf(rng, 0, 1), Distance: between(rng, 0, 10*time.Millisecond),
		Away: 2 * time.Second, Sync: 200 * time.Millisecond, Down: 1, Rate: oneOf(rng, 1.0, 3, 10), Diverges: true,
	}
	ordinary := kindsNamed("kill", "stop", "power", "isolate", "transfer", "emptied-disk")
	for range rng.IntN(3) {
		p.For += between(rng, 0, time.Second)
		p.add(rng, &ordinary[rng.IntN(len(ordinary))], p.For)
	}
	p.For += time.Second
	p.add(rng, &promiseKind, p.For)
	if rng.IntN(3) == 0 {
		p.add(rng, &returnKind, p.For)
	}
	return p
}

// diverge is a hook that makes a follower compute a wrong state root while [machine.diverges] is set. A leader is
// spared, because [RandomDatedPlan] already covers leaders whose blocks nobody can reproduce.
func (p *process) diverge(ctx *chain.Context, _ chain.TxInfo) error {
	if !p.m.diverges.Load() {
		return nil
	}
	if n := p.m.node(); n != nil && n.Status().State != api.StateLeader {
		return ctx.Set([]byte("diverged"), []byte(p.m.id))
	}
	return nil
}

// computeWrongResults makes m refuse the leader's blocks, like a node with a faulty binary.
func (c *cluster) computeWrongResults(m, _ *machine) (heal func()) {
	m.diverges.Store(true)
	return func() { m.diverges.Store(false) }
}

// repairAfterRefusal makes m refuse a block, and then restarts it with the right binary.
func (c *cluster) repairAfterRefusal(m, _ *machine) (heal func()) {
	repair := c.computeWrongResults(m, nil)
	c.commitsWithin(time.Second)
	time.Sleep(time.Second)
	c.shutDown(m)
	repair()
	m.start()
	return nil
}

// closePeerPortTo restarts m behind a firewall that drops its connections to the peer port of one other machine.
func (c *cluster) closePeerPortTo(m, other *machine) (heal func()) {
	c.net.Change(m.id, other.id, func(r *simulated.Route) { r.ClosedPort = 7000 })
	m.kill(false)
	m.start()
	return func() { c.net.Change(m.id, other.id, c.setRoute) }
}

// loseLargePackets makes the link from m to other lose all large packets.
func (c *cluster) loseLargePackets(m, other *machine) (heal func()) {
	c.net.Change(m.id, other.id, func(r *simulated.Route) { r.MTU = 1300 })
	time.Sleep(largePacketDetectionTime - detectionTime)
	return func() { c.net.Change(m.id, other.id, c.setRoute) }
}

// moveFarAway puts m on another continent.
func (c *cluster) moveFarAway(m, _ *machine) (heal func()) {
	changeAll := func(change func(*simulated.Route)) {
		for _, other := range c.processorsExcept(m) {
			c.net.Change(m.id, other.id, change)
			c.net.Change(other.id, m.id, change)
		}
	}
	changeAll(func(r *simulated.Route) { r.Delay = 60 * time.Millisecond })
	return func() { changeAll(c.setRoute) }
}

// stallCatchUp lets m miss a few seconds, and then makes it execute blocks more slowly than the leader builds them.
func (c *cluster) stallCatchUp(m, _ *machine) (heal func()) {
	m.kill(false)
	time.Sleep(3 * time.Second)
	m.slowExecution.Store(true)
	m.start()
	return func() { m.slowExecution.Store(false) }
}

// trustChecks weakens some nodes, and then relies on /readyz and `check --stop`. In a third of the runs, it does so
// shortly after the faults have ended.
func (c *cluster) trustChecks(f *Fault, _, _ *machine) {
	if !c.awaitStable() {
		return
	}
	rng := f.random()
	order := slices.Clone(c.machines)
	rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	var heals []func()
	weakened := order[:1+rng.IntN(len(order)/2)]
	for _, m := range weakened {
		kinds := oneOf(rng, subtleFaults, subtleFaults, lastingFaults)
		kind, other := rng.IntN(len(kinds)), oneOf(rng, c.processorsExcept(m)...)
		c.logf("%s has lasting fault %d of %d, with %s", m.id, kind, len(kinds), other.id)
		heals = append(heals, kinds[kind](c, m, other))
	}
	if len(c.replicas) > 0 && rng.IntN(2) == 0 {
		heals = append(heals, c.confineReplica(order[0]))
	}
	healAll := func() {
		for _, heal := range heals {
			if heal != nil {
				heal()
			}
		}
		heals = nil
	}
	c.commitsWithin(time.Second) // exercise the faults, even if the clients are slow
	time.Sleep(detectionTime)
	if rng.IntN(3) == 0 {
		healAll()
	}
	time.Sleep(f.For)

	checks := []func(){c.trustReadiness, func() { c.trustStopCheck(rng, order, weakened) }}
	if rng.IntN(2) == 0 { // the readiness test takes seconds, in which a healed node would recover
		slices.Reverse(checks)
	}
	for _, check := range checks {
		check()
	}
	healAll()
	for _, m := range c.machines {
		m.start()
	}
	c.await("I14: all nodes vote again", c.allHealthyVoters)
}

// confineReplica cuts the first replica off from all processors except m.
func (c *cluster) confineReplica(m *machine) (heal func()) {
	for _, other := range c.processorsExcept(m) {
		c.cut(c.replicas[0], other, true)
	}
	return func() { c.isolate(c.replicas[0], false) }
}

// trustStopCheck stops the last of the given machines that `check --stop` approves, and starts it again. If the chain
// was committing before, it must do so again within the bound of I14.
func (c *cluster) trustStopCheck(rng *rand.Rand, candidates, weakened []*machine) {
	wasCommitting := c.commitsWithin(requestLimit)
	view := c.freshView(rng)
	for _, m := range slices.Backward(candidates) {
		err := health.CheckStop(view, m.id)
		if c.logf("check --stop %s on %s: %v", m.id, view.Node, err); err != nil || m.node() == nil {
			continue
		}
		if rng.IntN(2) == 0 && !slices.Contains(weakened, m) { // a hanging disk would block the shutdown forever
			c.shutDown(m)
		} else {
			m.kill(true)
		}
		c.verdictsTested++
		limit := 10 * m.config.Election.Timeout.Std()
		if wasCommitting && !c.commitsWithin(limit) {
			c.reportProblem("false check: %s was safe to stop, but nothing was committed within %v: %s", m.id, limit,
				c.heights())
		}
		m.start()
		c.await(m.id+" starts again", func() bool { return m.node() != nil })
		return
	}
}

// trustReadiness demands a read from every node and replica that stays ready for readyFor. If the chain is committing,
// it demands a payment too. An election during the requests excuses a failure.
func (c *cluster) trustReadiness() {
	ready := c.all()
	c.waitUntil(readyFor, func() bool {
		ready = slices.DeleteFunc(ready, func(m *machine) bool { return !allReady([]*machine{m}) })
		return false
	})
	term := c.highestTerm()
	var requests sync.WaitGroup
	var committing bool
	requests.Go(func() { committing = c.commitsWithin(requestLimit) })
	reads, payments := make([]error, len(ready)), make([]error, len(ready))
	for i, m := range ready {
		ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
		defer cancel()
		s := m.server()
		requests.Go(func() { _, reads[i] = s.ConsistentState(ctx) })
		requests.Go(func() { payments[i] = c.submitProbe(ctx, s) })
	}
	requests.Wait()
	for i, m := range ready {
		if !committing {
			payments[i] = nil
		}
		if err := errors.Join(reads[i], payments[i]); err != nil && c.highestTerm() == term {
			c.reportProblem("false readiness: %s was ready, but its read returned %v, and its payment %v", m.id,
				reads[i], payments[i])
		}
	}
}

func (c *cluster) highestTerm() (term uint64) {
	for _, m := range c.machines {
		if n := m.node(); n != nil {
			term = max(term, n.Status().Term)
		}
	}
	return term
}

// commitsWithin reports whether any processor makes a new transaction final within limit. It keeps offering
// transactions to all of them, so that the result does not depend on the timeouts of a client.
func (c *cluster) commitsWithin(limit time.Duration) bool {
	const retryDelay = 100 * time.Millisecond
	ctx, finish := context.WithCancelCause(context.Background())
	defer time.AfterFunc(limit, func() { finish(context.DeadlineExceeded) }).Stop()
	for _, m := range c.machines {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(retryDelay) {
				if n := m.node(); n != nil && c.submitProbe(ctx, n) == nil {
					finish(nil)
				}
			}
		}()
	}
	<-ctx.Done()
	return errors.Is(context.Cause(ctx), context.Canceled)
}

// probeBytes is the size of the note in a probe transaction. It is larger than a packet.
const probeBytes = 2000

// probeLog records the transactions of [cluster.submitProbe], so that they are checked like the clients' payments.
type probeLog struct {
	mu  sync.Mutex
	ops []load.Op
}

func (l *probeLog) all() []load.Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.ops)
}

// submitProbe submits a transaction from a new account to s, and waits until it is final.
func (c *cluster) submitProbe(ctx context.Context, s server) error {
	log := &c.probes
	log.mu.Lock()
	number := len(log.ops)
	key := newKey(uint64(number), 8, 0)
	text := make([]byte, probeBytes/2)
	_, _ = rand.NewChaCha8([32]byte(key.Seed())).Read(text) // random, so that the state cannot be compressed
	message := fmt.Sprintf(`{"type":"note","text":"%x"}`, text)
	tx, err := client.Build(client.Chain{ID: chainID}, key, 0, 0, json.RawMessage(message))
	if err == nil {
		log.ops = append(log.ops, load.Op{Kind: load.Transfer, Hash: tx.Hash(), Outcome: load.Unknown})
	}
	log.mu.Unlock()
	if err != nil {
		return err
	}
	receipt, err := s.Submit(ctx, tx)
	if err != nil {
		return err
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	log.ops[number].Outcome, log.ops[number].Receipt = load.Done, receipt
	return nil
}
