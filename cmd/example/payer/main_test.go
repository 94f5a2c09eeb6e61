package main

import (
	"database/sql"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/client"
)

// These tests step through individual race conditions. node/test/browser/payments.mjs runs the whole program under
// faults, and TestPayerReopensOrders in node/test/e2e runs it through a recovery and a restore.

// fixture is a cluster on which the payer has a balance of 100, and a database with one open order.
type fixture struct {
	*apptest.Cluster
	t  *testing.T
	db *sql.DB
}

func withOrder(t *testing.T, amount string, test func(f fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := apptest.NewCluster(t, 1, shop.New(), apptest.Options{
			Virtual: true, Balances: apptest.Balances{"payer": {"native": 100}},
		})
		db, err := openDatabase(t.Context(), filepath.Join(t.TempDir(), "orders.db"))
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close() //nolint:errcheck // the test has ended
		if _, err := db.ExecContext(t.Context(), `INSERT INTO orders (id, receiver, amount) VALUES (1, ?, ?)`,
			apptest.Account("receiver").String(), amount); err != nil {
			t.Fatal(err)
		}
		test(fixture{c, t, db})
	})
}

// newSender returns a new sender, as a freshly started instance of the service would have.
func (f fixture) newSender() *client.Sender { return f.Client().NewSender(apptest.Key("payer")) }

func (f fixture) read() (o order) {
	f.t.Helper()
	if err := f.db.QueryRowContext(f.t.Context(), `SELECT id, receiver, amount, state FROM orders`).
		Scan(&o.id, &o.receiver, &o.amount, &o.state); err != nil {
		f.t.Fatal(err)
	}
	return o
}

// update changes the order, as an operator would.
func (f fixture) update(assignments string) {
	f.t.Helper()
	if _, err := f.db.ExecContext(f.t.Context(), `UPDATE orders SET `+assignments); err != nil {
		f.t.Fatal(err)
	}
}

// finish runs the service once, and checks the order's state and the receiver's balance.
func (f fixture) finish(wantState, wantBalance string) {
	f.t.Helper()
	if err := payOpenOrders(f.t.Context(), f.db, f.newSender()); err != nil {
		f.t.Fatal(err)
	}
	receiver := apptest.Account("receiver")
	account, err := f.Client().Account(f.t.Context(), receiver[:])
	if err != nil {
		f.t.Fatal(err)
	}
	if state := f.read().state; state != wantState || account.Balances["native"] != wantBalance {
		f.t.Errorf("the order is %s and the receiver has %v, want %s and %q", state, account.Balances, wantState,
			wantBalance)
	}
}

// An order is still open after a crash just before its outcome is recorded, or open again after a recovery.
func TestRepeatedOrderIsPaidOnce(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		f.finish("paid", "5")
		f.update(`state = 'open'`)
		f.finish("paid", "5")
		f.update(`state = 'canceling'`)
		f.finish("paid", "5")
	})
}

func TestRejectedOrderIsCanceled(t *testing.T) {
	withOrder(t, "500", func(f fixture) {
		f.finish("canceled", "")
		f.update(`state = 'open', amount = '5'`)
		f.finish("canceled", "")
	})
}

func TestMalformedOrderStaysOpenUntilItIsCanceled(t *testing.T) {
	for _, amount := range []string{"12.50", strings.Repeat("1", block.MaxPayloadBytes)} {
		withOrder(t, amount, func(f fixture) {
			f.finish("open", "")
			f.update(`state = 'canceling'`)
			f.finish("canceled", "")
		})
	}
}

func TestChangedOrderIsAConflict(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		f.finish("paid", "5")
		f.update(`state = 'open', amount = '6'`)
		f.finish("conflict", "5")
		f.update(`state = 'canceling'`)
		f.finish("conflict", "5")
	})
}

// A slow copy of the service has read the order while it was still open.
func TestSlowCopyCannotPayACanceledOrder(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		stale := f.read()
		f.update(`state = 'canceling'`)
		f.finish("canceled", "")
		if state, err := pay(f.t.Context(), f.db, f.newSender(), stale); err != nil || state != "canceled" {
			f.t.Errorf("the slow copy got %q, %v", state, err)
		}
		f.finish("canceled", "")
	})
}
