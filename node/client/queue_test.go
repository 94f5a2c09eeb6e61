package client_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// queuedPayment is the result of a queued payment, with or without a key: whether it was paid, or its error.
type queuedPayment func() (paid bool, err error)

// enqueue queues a payment, which has an idempotency key unless key is empty.
func enqueue(t *testing.T, q *client.Queue, key string, amount int) queuedPayment {
	t.Helper()
	if key == "" {
		call, err := q.Send(pay(amount))
		if err != nil {
			t.Fatal(err)
		}
		return func() (bool, error) {
			_, err := call.Wait()
			return err == nil, err
		}
	}
	call, err := q.SendOnce(key, pay(amount))
	if err != nil {
		t.Fatal(err)
	}
	return func() (bool, error) {
		settlement, err := call.Wait()
		return err == nil && !settlement.Canceled, err
	}
}

// wantAmounts checks the amounts of the executed payments, in order.
func (l *fakeLedger) wantAmounts(t *testing.T, want ...int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	var got []int
	for _, tx := range l.executed {
		if !tx.isNoop() {
			got = append(got, tx.Messages[0].Amount)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the ledger has executed %v, want %v", got, want)
	}
}

func wantNotExecuted(t *testing.T, call queuedPayment) {
	t.Helper()
	if _, err := call(); !errors.Is(err, client.ErrQueueStopped) || errors.Is(err, client.ErrUnknownOutcome) {
		t.Errorf("got %v, want a call that the stopped queue has not executed", err)
	}
}

// Calls with and without keys, repeated keys and overdrafts are mixed at random, while requests and responses get lost.
func TestQueueKeepsOrder(t *testing.T) {
	const calls = 300
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 0))
				l := newLedger(t, overdraft-1)
				q := l.newSender(t).NewQueue(t.Context(), calls+1)
				keyedPercent := []int{0, 50, 100}[seed%3]
				var want, keyed []int
				var checks []func()
				for i := 1; i <= calls; i++ {
					amount, key := i, ""
					switch n := r.IntN(20); {
					case n == 0:
						amount += overdraft
					case n == 1 && len(keyed) > 0:
						amount = keyed[r.IntN(len(keyed))]
					}
					if amount < i || r.IntN(100) < keyedPercent {
						key = fmt.Sprint("order-", amount)
					}
					if amount == i {
						if want = append(want, i); key != "" {
							keyed = append(keyed, i)
						}
					}
					call := enqueue(t, q, key, amount)
					checks = append(checks, func() {
						if paid, err := call(); paid != (amount <= i) || err != nil && !errors.Is(err, client.ErrRejected) {
							t.Errorf("call %d for %d: paid: %v, error: %v", i, amount, paid, err)
						}
					})
					if r.IntN(30) == 0 {
						l.set(func() { l.dropRequests, l.dropResponses = r.IntN(2), r.IntN(2) })
						time.Sleep(time.Duration(r.IntN(4)) * roundTrip)
					}
				}
				enqueue(t, q, "", calls+1)() //nolint:errcheck // uses the nonce of a final rejection; checked below
				for _, check := range checks {
					check()
				}
				l.fundAndReplay()
				l.wantAmounts(t, append(want, calls+1)...)
			})
		})
	}
}

// A service that restarts repeats its keys. That must cost no fees.
func TestQueueRepeatsKeysForFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		for _, amounts := range [][]int{{1, 2, 4}, {1, 2, 3, 4, 5, 6}} {
			q := l.newSender(t).NewQueue(t.Context(), len(amounts))
			var calls []queuedPayment
			for _, amount := range amounts {
				calls = append(calls, enqueue(t, q, fmt.Sprint("order-", amount), amount))
			}
			for i, call := range calls {
				if paid, err := call(); !paid {
					t.Errorf("payment %d: %v", amounts[i], err)
				}
			}
		}
		l.wantAmounts(t, 1, 2, 4, 3, 5, 6)
		l.want(t, 6, 0)
	})
}

func TestQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		q := l.newSender(t).NewQueue(t.Context(), 2)
		start := time.Now()
		first, second := enqueue(t, q, "", 1), enqueue(t, q, "", 2)
		if _, err := q.Send(pay(3)); !errors.Is(err, client.ErrQueueFull) || time.Since(start) > 0 {
			t.Errorf("got %v after %v, want a full queue at once", err, time.Since(start))
		}
		if _, err := first(); err != nil {
			t.Fatal(err)
		}
		for _, call := range []queuedPayment{enqueue(t, q, "", 4), second} {
			if _, err := call(); err != nil {
				t.Fatal(err)
			}
		}
		l.wantAmounts(t, 1, 2, 4)
	})
}

// startBatch sends a first payment of 1, and returns while its response is on the way, so that the next calls form one
// batch.
func startBatch(t *testing.T, q *client.Queue) {
	t.Helper()
	enqueue(t, q, "", 1)
	time.Sleep(roundTrip * 3 / 2)
}

func TestQueueStopsAfterTakenNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		q := l.newSender(t).NewQueue(t.Context(), 9)
		startBatch(t, q)
		lost, sent := enqueue(t, q, "", 2), enqueue(t, q, "", 3)
		time.Sleep(roundTrip)
		l.set(func() { l.executed = append(l.executed, l.executed[0]) }) // another sender pays 1
		unsent, unsentKeyed := enqueue(t, q, "", 4), enqueue(t, q, "order-5", 5)

		wantNotExecuted(t, lost)
		if paid, err := sent(); !paid {
			t.Errorf("the call behind the taken nonce was executed, but reports %v", err)
		}
		wantNotExecuted(t, unsent)
		if _, err := unsentKeyed(); !errors.Is(wantUnknown(t, err), client.ErrQueueStopped) {
			t.Errorf("the unsent key reports %v", err)
		}
		if _, err := q.Send(pay(6)); !errors.Is(err, client.ErrQueueStopped) {
			t.Errorf("a new call: %v", err)
		}
		l.fundAndReplay()
		l.wantAmounts(t, 1, 1, 3)
	})
}

// An order that stays open will be repeated, so the calls behind it must not execute first.
func TestQueueStopsAfterOpenOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		l.override = func(tx ledgerTx) *api.Error {
			if tx.Key == "" {
				return nil
			}
			refusal := apierror.Rejected("the message type is disabled")
			refusal.Retryable = true
			return refusal
		}
		q := l.newSender(t).NewQueue(t.Context(), 9)
		startBatch(t, q)
		before, open, behind := enqueue(t, q, "", 2), enqueue(t, q, "order-3", 3), enqueue(t, q, "", 4)
		if paid, err := before(); !paid {
			t.Error(err)
		}
		_, err := open()
		wantUnknown(t, err) //nolint:errcheck // returns err itself
		wantNotExecuted(t, behind)
		l.wantAmounts(t, 1, 2)
		l.want(t, 2, 0)
	})
}

// A call whose earlier attempt got no response may still execute, so a stopped queue must not report it as failed.
func TestStoppedQueueReportsExposedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		l.override = func(tx ledgerTx) *api.Error {
			if tx.Key == "" {
				return nil
			}
			refusal := apierror.Rejected("the message type is disabled")
			refusal.Retryable = true
			return refusal
		}
		q := l.newSender(t).NewQueue(t.Context(), 9)
		startBatch(t, q)
		enqueue(t, q, "open", 2)
		behind := enqueue(t, q, "", 3)
		time.Sleep(roundTrip)
		l.set(func() { l.dropResponses = 1 })
		if _, err := behind(); wantUnknown(t, err).Tx == nil {
			t.Errorf("got %v, want the call's transaction", err)
		}
		l.wantAmounts(t, 1)
	})
}

// An order that cannot be signed stays open, so the calls behind it must not take its nonce.
func TestQueueStopsAfterUnsignedOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		q := l.newSender(t).NewQueue(t.Context(), 9)
		startBatch(t, q)
		if _, err := q.SendOnce("oversized", oversizedMessage()); err != nil {
			t.Fatal(err)
		}
		wantNotExecuted(t, enqueue(t, q, "", 3))
		l.wantAmounts(t, 1)
	})
}

// An order that is repeated after its maximum height must report that it was paid.
func TestQueueFindsRecordOfExpiredOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		q := l.newSender(t).WithMaxHeight(1).NewQueue(ctx, 9)
		for range 2 {
			if paid, err := enqueue(t, q, "order", 1)(); !paid {
				t.Errorf("the order is not reported as paid: %v", err)
			}
		}
		l.want(t, 1, 0)
	})
}

// A stopped queue fills no gap, so a cancellation behind an open order can never execute.
func TestStoppedQueueAbandonsCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		l.override = func(tx ledgerTx) *api.Error {
			if tx.Key == "" || tx.isNoop() {
				return nil
			}
			refusal := apierror.Rejected("max_height has passed") // checked before the nonce
			refusal.Retryable = tx.Key == "open"
			return refusal
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		q := l.newSender(t).NewQueue(ctx, 9)
		startBatch(t, q)
		enqueue(t, q, "open", 2)
		_, err := enqueue(t, q, "expired", 3)()
		if !errors.Is(wantUnknown(t, err), client.ErrQueueStopped) || ctx.Err() != nil {
			t.Errorf("got %v, want a stopped queue before its context ends", err)
		}
		l.want(t, 1, 0)
	})
}

// The sender may be used whenever its queue is idle. That makes the nonce that the queue remembers stale.
func TestQueueAlternatesWithItsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newSender(t)
		q := s.NewQueue(t.Context(), 9)
		for _, amount := range []int{1, 3} {
			if _, err := enqueue(t, q, "", amount)(); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Send(t.Context(), pay(amount+1)); err != nil {
				t.Fatal(err)
			}
		}
		l.wantAmounts(t, 1, 2, 3, 4)
	})
}

func TestQueueEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		l.dropResponses = forever
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		q := l.newSender(t).NewQueue(ctx, 9)
		sent := enqueue(t, q, "", 1)
		time.Sleep(time.Second)
		unsent := enqueue(t, q, "", 2)
		if _, err := sent(); wantUnknown(t, err).Tx == nil || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the sent call reports %v", err)
		}
		wantNotExecuted(t, unsent)
		if _, err := q.Send(pay(3)); !errors.Is(err, client.ErrQueueStopped) {
			t.Errorf("a new call: %v", err)
		}
		l.fundAndReplay()
		l.wantAmounts(t, 1)
	})
}

func TestSenderReusesRecentNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s, other := l.newSender(t), l.newSender(t)
		wantRoundTrips := func(when string, s *client.Sender, want time.Duration) {
			t.Helper()
			start := time.Now()
			if _, err := s.Send(t.Context(), pay(1)); err != nil || time.Since(start) != want*roundTrip {
				t.Errorf("%s: %d round trips, want %d; error: %v", when, time.Since(start)/roundTrip, want, err)
			}
		}
		wantRoundTrips("the first call", s, 2)
		wantRoundTrips("just after a receipt", s, 1)
		time.Sleep(3 * time.Second)
		wantRoundTrips("after a pause", s, 2)
		wantRoundTrips("another sender", other, 2)
		wantRoundTrips("after its nonce was taken", s, 3)
		wantRoundTrips("on a shared account", s, 2)
		l.want(t, 6, 0)
	})
}
