package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/apierror"
)

const overdraft = 1_000_000

func pay(amount int) client.Transfer {
	return client.Transfer{To: pub(2), Amount: strconv.Itoa(amount)}
}

// concurrently starts the calls in order, without waiting for their results in between.
func concurrently(n int, call func(i int) (client.Receipt, error)) []client.Outcome {
	outcomes := make([]client.Outcome, n)
	var wg sync.WaitGroup
	for i := range outcomes {
		wg.Go(func() { outcomes[i].Receipt, outcomes[i].Err = call(i) })
		synctest.Wait()
	}
	wg.Wait()
	return outcomes
}

func wantSeparateReceipts(t *testing.T, outcomes []client.Outcome) {
	t.Helper()
	seen := map[block.Hash]bool{}
	for i, o := range outcomes {
		if o.Err != nil || seen[o.Receipt.Hash] {
			t.Errorf("call %d: receipt %s was returned before: %v, error: %v",
				i, o.Receipt.Hash, seen[o.Receipt.Hash], o.Err)
		}
		seen[o.Receipt.Hash] = true
	}
}

func wantRejected(t *testing.T, err error, code api.Code) {
	t.Helper()
	if !errors.Is(err, client.ErrRejected) || !client.IsCode(err, code) || errors.Is(err, client.ErrEarlierAttempt) ||
		errors.Is(err, client.ErrUnknownOutcome) {
		t.Errorf("got %v, want a final rejection with the code %s", err, code)
	}
}

// wantUnknown checks that err is an unknown outcome that cannot be mistaken for anything else.
func wantUnknown(t *testing.T, err error) *client.UnknownOutcomeError {
	t.Helper()
	unknown, ok := errors.AsType[*client.UnknownOutcomeError](err)
	_, isRefusal := errors.AsType[*client.APIError](err)
	if !ok || isRefusal || !errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrUnavailable) ||
		errors.Is(err, client.ErrRejected) {
		t.Fatalf("got %v, want only an unknown outcome", err)
	}
	return unknown
}

// order is a row in a service's database.
type order struct {
	mu sync.Mutex
	tx *block.Tx
}

var errOrderChanged = errors.New("the order holds another transaction")

func (o *order) swap(_ context.Context, previous, next *block.Tx) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.tx != previous {
		return errOrderChanged
	}
	o.tx = next
	return nil
}

func signedPayment(t *testing.T, signer client.PrivateKey, nonce uint64, maxHeight block.Height, amount int) *block.Tx {
	t.Helper()
	message, err := pay(amount).Message()
	if err != nil {
		t.Fatal(err)
	}
	tx, err := client.Draft{
		Chain: ledgerChain, Nonce: nonce, MaxHeight: maxHeight, Salt: "stored", Messages: []json.RawMessage{message},
	}.Sign(signer)
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

// Two instances of a service read the same nonce and pay the same amount to the same shop. Each payment must get its
// own receipt.
func TestEqualPaymentsStaySeparate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		copies := []*client.Sender{l.newSender(t), l.newSender(t)}
		wantSeparateReceipts(t, concurrently(10, func(i int) (client.Receipt, error) {
			return copies[i%2].Transfer(t.Context(), pay(5))
		}))
		l.fundAndReplay()
		l.want(t, 10, 0)
	})
}

func TestOverdraftInABatch(t *testing.T) {
	const calls, rejectedCall = 200, 10
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newSender(t)
		outcomes := concurrently(calls, func(i int) (client.Receipt, error) {
			if i == rejectedCall {
				return s.Transfer(t.Context(), pay(overdraft))
			}
			return s.Transfer(t.Context(), pay(5))
		})
		wantRejected(t, outcomes[rejectedCall].Err, api.CodeRejected)
		wantSeparateReceipts(t, append(outcomes[:rejectedCall], outcomes[rejectedCall+1:]...))
		if l.posts != 3 {
			t.Errorf("%d requests, want the first call, the batch, and the rest of the batch", l.posts)
		}
		l.fundAndReplay()
		l.want(t, calls-1, 1)
	})
}

func TestMoreCallsThanFitInABatch(t *testing.T) {
	const calls = 2 * api.MaxBatchSize
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, calls)
		s := l.newSender(t)
		wantSeparateReceipts(t, concurrently(calls, func(int) (client.Receipt, error) {
			return s.Transfer(t.Context(), pay(1))
		}))
		l.want(t, calls, 0)
	})
}

func TestLoneRejectionCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		_, err := l.newSender(t).Transfer(t.Context(), pay(overdraft))
		wantRejected(t, err, api.CodeRejected)
		synctest.Wait()
		if len(l.received) != 1 {
			t.Errorf("%d transactions were sent", len(l.received))
		}
	})
}

// complications are the situations in which a copy of a rejected transaction may exist elsewhere.
var complications = map[string]func(t *testing.T, l *fakeLedger) (client.Receipt, error){
	"unanswered": func(t *testing.T, l *fakeLedger) (client.Receipt, error) {
		t.Helper()
		l.dropRequests = 1
		return l.newSender(t).Transfer(t.Context(), pay(overdraft))
	},
	"stored": func(t *testing.T, l *fakeLedger) (client.Receipt, error) {
		t.Helper()
		return l.newSender(t).WithHook(new(order).swap).Transfer(t.Context(), pay(overdraft))
	},
	"resumed": func(t *testing.T, l *fakeLedger) (client.Receipt, error) {
		t.Helper()
		return l.newSender(t).Resume(t.Context(), signedPayment(t, key(1), 0, 0, overdraft))
	},
}

func TestRejectionIsFinal(t *testing.T) {
	for name, payTooMuch := range complications {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLedger(t, 1000)
				_, err := payTooMuch(t, l)
				wantRejected(t, err, api.CodeRejected)
				l.fundAndReplay()
				l.want(t, 0, 1)
			})
		})
		t.Run(name+", and the original wins", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLedger(t, 1000)
				l.override = func(tx ledgerTx) *api.Error {
					if tx.isNoop() { // the account is funded and a delayed copy arrives just before the no-op
						l.balance = overdraft
						return l.execute(l.received[0])
					}
					return nil
				}
				receipt, err := payTooMuch(t, l)
				if err != nil || receipt.Hash != l.received[0].raw.Hash() {
					t.Errorf("got %+v, %v, want the receipt of the payment", receipt, err)
				}
				l.want(t, 1, 0)
			})
		})
		t.Run(name+", and the no-op is refused", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLedger(t, 1000)
				l.fee = 1001
				_, err := payTooMuch(t, l)
				if unknown := wantUnknown(t, err); !client.IsCode(unknown.Reason, api.CodeRejected) {
					t.Errorf("the reason is %v", unknown.Reason)
				}
			})
		})
	}
}

// An account that cannot pay for a no-op cannot fill a gap. The calls behind the gap must not wait forever.
func TestRefusedNoopEndsTheBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 15)
		l.fee = 10
		s := l.newSender(t)
		senders := []*client.Sender{s, s, s, s.WithHook(new(order).swap)}
		outcomes := concurrently(4, func(i int) (client.Receipt, error) {
			return senders[i].Transfer(t.Context(), pay(5))
		})
		wantSeparateReceipts(t, outcomes[:1])
		wantRejected(t, outcomes[1].Err, api.CodeRejected)
		wantRejected(t, outcomes[2].Err, api.CodeBadNonce) // no copy of it exists
		if stored := wantUnknown(t, outcomes[3].Err); !client.IsCode(stored.Reason, api.CodeRejected) {
			t.Errorf("the reason is %v", stored.Reason)
		}
	})
}

// The transaction was executed, but the response was lost and the nodes can no longer confirm it. None of these
// refusals proves that the transaction is dead, so the sender must not sign it again.
func TestNothingElseProvesDeath(t *testing.T) {
	for _, refusal := range []*api.Error{
		apierror.ReceiptGone(),
		apierror.Malformed("the next version has no such message"),
		{Status: http.StatusConflict, Code: api.CodeBadNonce}, // without expected_nonce
		{Status: http.StatusUnauthorized, Code: api.CodeBadToken},
		{Status: http.StatusMisdirectedRequest, Code: api.CodeWrongHost},
		{Status: http.StatusNotFound, Code: api.CodeNotFound},
	} {
		t.Run(string(refusal.Code), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLedger(t, 1000)
				l.dropResponses = 1
				l.override = func(tx ledgerTx) *api.Error {
					if tx.Nonce < uint64(len(l.executed)) && !tx.isNoop() {
						return refusal
					}
					return nil
				}
				s := l.newSender(t)
				_, err := s.Transfer(within(t, time.Minute), pay(5))
				_, err = s.Resume(t.Context(), wantUnknown(t, err).Tx)
				unknown := wantUnknown(t, err)
				if !client.IsCode(unknown.Reason, refusal.Code) {
					t.Errorf("the reason is %v", unknown.Reason)
				}
				l.set(func() { l.override = nil })
				if receipt, err := s.Resume(t.Context(), unknown.Tx); err != nil || receipt.Height != 1 {
					t.Errorf("got %+v, %v, want the receipt of the first attempt", receipt, err)
				}
				l.want(t, 1, 0)
			})
		})
	}
}

// Messages that no node would read are rejected for good, before the hook stores them.
func TestUnsendableMessagesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, stored := newLedger(t, 1000), &order{}
		s := l.newSender(t).WithHook(stored.swap)
		_, mistyped := s.Transfer(t.Context(), client.Transfer{To: pub(2), Amount: "12.50"})
		_, notJSON := s.Send(t.Context(), []byte("{"))
		// The payload fits the limit, but the request escapes it a second time.
		_, oversized := s.Send(within(t, time.Second), []byte(`{"type":"`+strings.Repeat(`\"`, block.MaxPayloadBytes/3)+`"}`))
		for _, err := range []error{mistyped, notJSON, oversized} {
			if !errors.Is(err, client.ErrRejected) || !errors.Is(err, client.ErrBadMessage) || stored.tx != nil {
				t.Errorf("got %v, stored: %t", err, stored.tx != nil)
			}
		}
	})
}

// Several callers share a sender during an outage. Each learns the outcome of its own payment afterwards.
func TestEachCallResumesItsOwnTransaction(t *testing.T) {
	for _, executed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t, 1000)
			if executed {
				l.dropResponses = forever
			} else {
				l.dropRequests = forever
			}
			s := l.newSender(t)
			amounts := []int{5, 5, overdraft, 5}
			failed := concurrently(len(amounts), func(i int) (client.Receipt, error) {
				return s.Transfer(within(t, time.Duration(1+min(i, 1))*time.Second), pay(amounts[i]))
			})
			l.set(func() { l.dropRequests, l.dropResponses = 0, 0 })
			var paid []client.Outcome
			for i, o := range failed {
				if !errors.Is(o.Err, context.DeadlineExceeded) ||
					!strings.Contains(o.Err.Error(), errConnectionLost.Error()) {
					t.Errorf("call %d does not report the deadline and its cause: %v", i, o.Err)
				}
				stored := &order{tx: wantUnknown(t, o.Err).Tx}
				receipt, err := l.newSender(t).WithHook(stored.swap).Resume(t.Context(), stored.tx)
				if amounts[i] == overdraft {
					wantRejected(t, err, api.CodeRejected)
				} else {
					paid = append(paid, client.Outcome{Receipt: receipt, Err: err})
				}
			}
			wantSeparateReceipts(t, paid)
			l.fundAndReplay()
			l.want(t, 3, 1)
		})
	}
}

// A call that ends in the queue has signed nothing, and does not disturb the others.
func TestCallEndsInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		l.dropRequests = 5
		s := l.newSender(t)
		deadlines := []time.Duration{time.Minute, 5 * roundTrip, time.Minute}
		outcomes := concurrently(len(deadlines), func(i int) (client.Receipt, error) {
			return s.Transfer(within(t, deadlines[i]), pay(5))
		})
		if err := outcomes[1].Err; !errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		wantSeparateReceipts(t, []client.Outcome{outcomes[0], outcomes[2]})
		l.want(t, 2, 0)
	})
}

// A transaction that never gets a final response must not hold back the other results in its batch indefinitely.
func TestStuckTransactionInABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		const stuck = 7
		l.override = func(tx ledgerTx) *api.Error {
			if tx.Messages[0].Amount == stuck {
				return apierror.Overloaded(0)
			}
			return nil
		}
		s := l.newSender(t)
		outcomes := concurrently(4, func(i int) (client.Receipt, error) {
			if i == 2 {
				return s.Transfer(within(t, time.Second), pay(stuck))
			}
			return s.Transfer(t.Context(), pay(5))
		})
		_ = wantUnknown(t, outcomes[2].Err)
		wantSeparateReceipts(t, []client.Outcome{outcomes[0], outcomes[1], outcomes[3]})
		l.want(t, 3, 1)
	})
}

func TestResumeFillsMissingNonces(t *testing.T) {
	for _, missing := range []int{3, api.MaxBatchSize} {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t, 1000)
			tx := signedPayment(t, key(1), uint64(missing), 0, 5)
			if receipt, err := l.newSender(t).Resume(t.Context(), tx); err != nil || receipt.Hash != tx.Hash() {
				t.Errorf("got %+v, %v", receipt, err)
			}
			l.want(t, 1, missing)
		})
	}
}

// After a crash, a service resumes its open orders in any order. They fill each other's gaps.
func TestConcurrentResumesNeedNoNoops(t *testing.T) {
	const orders = 5
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newSender(t)
		wantSeparateReceipts(t, concurrently(orders, func(i int) (client.Receipt, error) {
			return s.Resume(t.Context(), signedPayment(t, key(1), uint64(orders-1-i), 0, 5))
		}))
		l.want(t, orders, 0)
	})
}

// max_height is preserved when a transaction is signed again, and a node reports that it has passed even if lower
// nonces are missing.
func TestResumeKeepsMaxHeight(t *testing.T) {
	const maxHeight = 1
	for nonce, noops := range map[uint64]int{0: 1, 3: 3} {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t, 1000)
			s := l.newSender(t)
			if _, err := s.Transfer(t.Context(), pay(1)); err != nil {
				t.Fatal(err)
			}
			o := &order{tx: signedPayment(t, key(1), nonce, maxHeight, 5)}
			_, err := s.WithHook(o.swap).Resume(t.Context(), o.tx)
			wantRejected(t, err, api.CodeRejected)
			l.want(t, 1, noops)
		})
	}
}

// An attacker who can write to a service's database must not be able to get a payment signed, or to waste fees on
// no-ops.
func TestResumeSignsOnlyItsOwnTransactionsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newSender(t)
		if _, err := s.Transfer(t.Context(), pay(1)); err != nil {
			t.Fatal(err)
		}
		resume := func(s *client.Sender, tx *block.Tx) error {
			_, err := s.WithHook((&order{tx: tx}).swap).Resume(t.Context(), tx)
			return err
		}
		genuine := signedPayment(t, key(1), 0, 0, 5)
		altered := &block.Tx{
			Signature: genuine.Signature,
			Payload:   []byte(strings.Replace(string(genuine.Payload), `"5"`, `"500"`, 1)),
		}
		otherKey := client.AccountKeys{Account: pub(1), Keys: []client.PrivateKey{key(3)}}
		bothKeys := client.AccountKeys{Account: pub(1), Keys: []client.PrivateKey{key(1), key(3)}}
		wantRejected(t, resume(s, altered), api.CodeBadNonce)
		wantRejected(t, resume(s, signedPayment(t, otherKey, 0, 0, 5)), api.CodeBadNonce)
		wantRejected(t, resume(l.newClient(t).NewSender(bothKeys), genuine), api.CodeBadNonce)
		_ = wantUnknown(t, resume(s, signedPayment(t, otherKey, 1000, 0, 5)))

		otherAccount := client.AccountKeys{Account: pub(3), Keys: []client.PrivateKey{key(1)}}
		for _, tx := range []*block.Tx{nil, signedPayment(t, otherAccount, 0, 0, 5)} {
			if err := resume(s, tx); !errors.Is(err, client.ErrBadMessage) {
				t.Errorf("got %v, want ErrBadMessage", err)
			}
		}
		l.want(t, 1, 0)
	})
}

// The key that signed an open order has been removed from the account. The new key cancels the transaction.
func TestResumeAfterKeyRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		o := &order{tx: signedPayment(t, key(1), 0, 0, 5)}
		l.override = func(tx ledgerTx) *api.Error {
			if tx.raw.Verify(pub(1)) {
				return &api.Error{Status: http.StatusUnauthorized, Code: api.CodeBadSignature}
			}
			return nil
		}
		rotated := l.newClient(t).NewSender(client.AccountKeys{Account: pub(1), Keys: []client.PrivateKey{key(3)}})
		_, err := rotated.WithHook(o.swap).Resume(t.Context(), o.tx)
		wantRejected(t, err, api.CodeBadSignature)
		l.want(t, 0, 1)
	})
}

// Without a hook, nothing would record a replacement, so a second Resume of the same transaction would pay again.
func TestResumeWithoutHookNeverSignsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newSender(t)
		if _, err := s.Transfer(t.Context(), pay(1)); err != nil {
			t.Fatal(err)
		}
		_, err := s.Resume(t.Context(), signedPayment(t, key(1), 0, 0, 5))
		wantRejected(t, err, api.CodeBadNonce)
		l.want(t, 1, 0)
	})
}

// Calls arrive faster than the hooks can store them. The sender must keep paying at nearly the hooks' rate, and the
// other calls must fail before anything is stored.
func TestSlowHooksUnderOverload(t *testing.T) {
	const calls, interval, hookTime = 1000, 5 * time.Millisecond, 11 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, calls)
		s := l.newSender(t).WithHook(func(ctx context.Context, _, _ *block.Tx) error {
			select {
			case <-time.After(hookTime):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		start := time.Now()
		paid, unknown := 0, 0
		for _, o := range concurrently(calls, func(i int) (client.Receipt, error) {
			<-time.After(time.Duration(i) * interval)
			return s.Transfer(within(t, 2*time.Second), pay(1))
		}) {
			if o.Err == nil {
				paid++
			} else if errors.Is(o.Err, client.ErrUnknownOutcome) {
				unknown++
			}
		}
		if possible := int(time.Since(start) / hookTime); paid < possible*3/4 || unknown > calls/50 {
			t.Errorf("%d payments and %d unknown outcomes, while the hooks could store %d", paid, unknown, possible)
		}
	})
}

// Two instances of a service find the same dead transaction. The hook lets only one of them send a replacement.
func TestHookAdmitsOneReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		dead := signedPayment(t, key(1), 0, 0, 5)
		if _, err := l.newSender(t).Transfer(t.Context(), pay(1)); err != nil {
			t.Fatal(err)
		}
		o := &order{tx: dead}
		outcomes := concurrently(2, func(int) (client.Receipt, error) {
			return l.newSender(t).WithHook(o.swap).Resume(t.Context(), dead)
		})
		winner, loser := outcomes[0], outcomes[1]
		if winner.Err != nil {
			winner, loser = loser, winner
		}
		if winner.Err != nil || winner.Receipt.Hash != o.tx.Hash() || !errors.Is(loser.Err, errOrderChanged) {
			t.Errorf("outcomes %+v, stored %s", outcomes, o.tx.Hash())
		}
		l.fundAndReplay()
		l.want(t, 2, 0)
	})
}

// If a hook fails or panics, its transaction is not sent, and it leaves no nonce gap in the batch.
func TestFailingHookUsesNoNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		errDatabase := errors.New("the database is down")
		hooks := []client.Hook{
			nil,
			func(context.Context, *block.Tx, *block.Tx) error { return errDatabase },
			func(context.Context, *block.Tx, *block.Tx) error { panic(errDatabase) },
			new(order).swap,
		}
		s := l.newSender(t)
		outcomes := concurrently(len(hooks), func(i int) (_ client.Receipt, err error) {
			defer func() {
				if v := recover(); v != nil {
					err = v.(error)
				}
			}()
			return s.WithHook(hooks[i]).Transfer(t.Context(), pay(5))
		})
		if !errors.Is(outcomes[1].Err, errDatabase) || !errors.Is(outcomes[2].Err, errDatabase) {
			t.Errorf("errors %v and %v", outcomes[1].Err, outcomes[2].Err)
		}
		wantSeparateReceipts(t, []client.Outcome{outcomes[0], outcomes[3]})
		l.fundAndReplay()
		l.want(t, 2, 0)
	})
}

func TestSenderWithoutCluster(t *testing.T) {
	url := deadURL(t)
	_, err := newClient(t, nil, url).NewSender(key(1)).Transfer(within(t, time.Second), pay(5))
	if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), url) {
		t.Errorf("got %v, want ErrUnavailable with the node's address", err)
	}
}
