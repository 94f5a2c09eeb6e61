package sim

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// TestSendersInOrder checks client.Queue (T9) under the faults of TestSenders. Two traders each have an account of
// their own. The first mixes calls with and without keys, and never crashes. The second uses only keys, crashes, and
// repeats its open orders. Each trader's payments must be on the chain once, and in the order of its calls.
func TestSendersInOrder(t *testing.T) {
	runSenderSeeds(t, runQueues, "paid", "canceled", "rejected", "no-ops", "late requests", "repeated keys")
}

func runQueues(t *testing.T, seed uint64, breaks ...string) (problems string, counts map[string]int) {
	t.Helper()
	return runServices(t, Options{Seed: seed, Plan: randomSenderPlan(seed), Break: breaks},
		func(r *senderRun, rich, _, bank ed25519.PrivateKey) {
			steady := &trader{service: r.newService(rich, false), paidAt: map[*order]position{}}
			crashing := &trader{service: r.newService(bank, true), paidAt: map[*order]position{}}
			r.repeat(6*time.Second, func() {
				crashing.process.Load().kill()
				crashing.start()
			})
			var finished sync.WaitGroup
			finished.Go(steady.trade)
			finished.Go(crashing.trade)
			time.AfterFunc(senderFaultsFor, func() { r.calm.Store(true) })
			r.c.injectFaults()
			if !r.c.await("I14: all orders are settled", func() bool {
				return r.calm.Load() && len(r.ordersIn(orderOpen)) == 0
			}) {
				steady.process.Load().kill()
				crashing.process.Load().kill()
				return
			}
			finished.Wait()
			r.replay()
			steady.checkOrder()
			crashing.checkOrder()
		})
}

// position is the place of a transaction in the chain.
type position struct {
	height block.Height
	index  uint32
}

// trader is a service that sends its orders through a [client.Queue]. Unless it is keyed, half of its orders have no
// key.
type trader struct {
	*service
	orders []*order            // in the order of their first calls
	paidAt map[*order]position // guarded by senderRun.mu
}

const (
	traderQueueSize = 32
	maxTraderBurst  = 12
)

// trade uses one queue after another, until the faults have ended and all orders are closed.
func (t *trader) trade() {
	for r := t.run; r.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		p := t.process.Load()
		stopped := t.useQueue(p.sender.NewQueue(p.ctx, traderQueueSize))
		if stopped != nil && p.ctx.Err() == nil && r.c.plan.Retention == 0 && !t.keyed {
			r.c.reportProblem("T9: the queue of an account's only sender has stopped: %v", stopped)
		}
		if r.calm.Load() && len(t.openOrders()) == 0 {
			return
		}
	}
}

func (t *trader) openOrders() (open []*order) {
	t.run.mu.Lock()
	defer t.run.mu.Unlock()
	for _, o := range t.orders {
		if !o.isClosed() {
			open = append(open, o)
		}
	}
	return open
}

// useQueue repeats the open orders, and then places new orders until the queue stops or the faults end. It returns when
// all of its calls have ended.
func (t *trader) useQueue(q *client.Queue) (stopped error) {
	r := t.run
	var results sync.WaitGroup
	defer results.Wait()
	for _, o := range t.openOrders() {
		r.count("repeated keys")
		if err := t.call(q, o, &results); err != nil {
			return err
		}
	}
	for ; !r.calm.Load(); time.Sleep(r.upTo(time.Second)) {
		for range 1 + r.random.int64N(maxTraderBurst) {
			if err := t.call(q, t.newOrder(), &results); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *trader) newOrder() *order {
	r := t.run
	mustPay, hasKey := r.random.int64N(12) > 0, t.keyed || r.random.int64N(2) == 0
	r.mu.Lock()
	defer r.mu.Unlock()
	o := &order{id: len(r.orders), service: t.service, mustPay: mustPay, state: orderOpen}
	if o.message = transferMessage(r.shop(), equalAmount); !mustPay {
		o.message = transferMessage(r.shop(), 10_000*ampleFunds)
	}
	if hasKey {
		o.key = fmt.Sprint("order-", o.id)
	}
	r.orders, t.orders = append(r.orders, o), append(t.orders, o)
	return o
}

// call queues an order as soon as there is room, and records its result in the background.
func (t *trader) call(q *client.Queue, o *order, results *sync.WaitGroup) (err error) {
	for err = client.ErrQueueFull; errors.Is(err, client.ErrQueueFull); time.Sleep(time.Millisecond) {
		if o.key == "" {
			var call *client.Pending[client.Receipt]
			if call, err = q.Send(o.message); err == nil {
				results.Go(func() { t.recordReceipt(o, call) })
			}
			continue
		}
		var call *client.Pending[client.Settlement]
		if call, err = q.SendOnce(o.key, o.message); err == nil {
			results.Go(func() { t.recordSettlement(o, call) })
		}
	}
	if err != nil && o.key == "" {
		t.run.update(o, orderRejected, nil)
	}
	return err
}

func (t *trader) recordReceipt(o *order, call *client.Pending[client.Receipt]) {
	r := t.run
	receipt, err := call.Wait()
	r.c.logf("order %d: receipt %+v, error %v", o.id, receipt, err)
	switch unknown, _ := errors.AsType[*client.UnknownOutcomeError](err); {
	case err == nil:
		r.mu.Lock()
		t.paidAt[o] = position{receipt.Height, receipt.Index}
		r.mu.Unlock()
		r.gotReceipt(o, r.sentTx(receipt.Hash.String()), receipt)
	case unknown != nil && client.IsCode(unknown.Reason, api.CodeReceiptGone):
		r.update(o, orderGone, unknown.Tx)
	case unknown != nil:
		r.update(o, orderLost, unknown.Tx)
	case errors.Is(err, client.ErrQueueStopped), errors.Is(err, client.ErrRejected) && !o.mustPay:
		r.update(o, orderRejected, nil) // senderRun.check fails if a payment without an order was executed
	default:
		r.c.reportProblem("T9: order %d: unexpected error: %v", o.id, err)
		r.update(o, orderRejected, nil)
	}
}

func (t *trader) recordSettlement(o *order, call *client.Pending[client.Settlement]) {
	r := t.run
	got, err := call.Wait()
	r.c.logf("order %d: settlement %+v, error %v", o.id, got, err)
	if errors.Is(err, client.ErrUnknownOutcome) {
		return
	}
	if err != nil || got.Canceled == o.mustPay {
		r.c.reportProblem("T9: order %d got the settlement %+v, %v", o.id, got, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o.state, o.record = orderCanceled, got.KeyRecord; !got.Canceled {
		o.state, t.paidAt[o] = orderPaid, position{got.Height, got.Index}
	}
}

// checkOrder checks the positions that the calls have reported. [senderRun.check] compares them with the chain.
func (t *trader) checkOrder() {
	var last position
	for _, o := range t.orders {
		at, paid := t.paidAt[o]
		if !paid {
			continue
		}
		if cmp.Or(cmp.Compare(at.height, last.height), cmp.Compare(at.index, last.index)) <= 0 {
			t.run.c.reportProblem("T9: order %d was paid at %v, before an earlier order at %v", o.id, at, last)
		}
		last = at
	}
}
