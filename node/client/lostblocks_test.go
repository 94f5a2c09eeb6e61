package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Documents the limit of T7: once the block that used its nonce is lost, a replaced transaction is valid again.
// Stopping the service, as the recovery guide requires, helps only if nobody else resubmits the transaction.
func TestLostBlocksReviveAReplacedTransaction(t *testing.T) {
	for name, tc := range map[string]struct {
		lose, stop, replay bool
		payments, noops    int
	}{
		"no blocks lost":           {payments: 2}, // the rival and the order
		"stopped before recovery":  {lose: true, stop: true, payments: 1, noops: 1},
		"kept running, pays twice": {lose: true, payments: 2},
		"replayed, pays twice":     {lose: true, stop: true, replay: true, payments: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, o := newLedger(t, 1000), &order{}
				resume := func() {
					if _, err := l.newSender(t).WithHook(o.swap).Resume(t.Context(), o.tx); err != nil {
						t.Fatal(err)
					}
				}
				// The slow process stores its transaction, and then stalls.
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				slow := l.newSender(t).WithHook(o.swap).WithObserver(func(block.Hash, uint64, string) {
					<-time.After(10 * time.Second)
				})
				go slow.Transfer(ctx, pay(5)) //nolint:errcheck // only the ledger matters
				<-time.After(time.Second)
				synctest.Wait()
				replaced := o.tx
				if _, err := l.newSender(t).Transfer(t.Context(), pay(100)); err != nil { // a rival takes the nonce
					t.Fatal(err)
				}
				resume() // replaces the transaction and pays
				l.want(t, 2, 0)

				l.set(func() { l.dropRequests = forever })
				<-time.After(time.Minute) // the slow process retries during the outage
				if tc.stop {
					stop()
					<-time.After(time.Minute) // requests in flight end
				}
				l.set(func() {
					if l.dropRequests = 0; tc.lose {
						l.executed, l.balance = nil, 1000
					}
				})
				<-time.After(time.Minute)
				synctest.Wait()
				if tc.replay {
					if _, err := l.newClient(t).Submit(t.Context(), replaced); err != nil {
						t.Fatal(err)
					}
				}
				resume() // the order is reopened
				l.want(t, tc.payments, tc.noops)
			})
		})
	}
}
