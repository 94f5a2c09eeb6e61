package main

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/client"
)

// These tests step through individual race conditions. scripts/page-test/payments.mjs runs the whole program under
// faults, and TestPayerReopensOrders in node/internal/e2e runs it through a recovery and a restore.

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

func (f fixture) read() (o order, state string) {
	f.t.Helper()
	if err := f.db.QueryRowContext(f.t.Context(), `SELECT id, receiver, amount, tx, state FROM orders`).
		Scan(&o.id, &o.receiver, &o.amount, &o.tx, &state); err != nil {
		f.t.Fatal(err)
	}
	return o, state
}

// crashAfterStoring stores a new transaction for the order, and simulates a crash before the transaction is sent.
func (f fixture) crashAfterStoring(previous *block.Tx) (stored *block.Tx) {
	f.t.Helper()
	o, _ := f.read()
	receiver, errCrash := apptest.Account("receiver"), errors.New("crash")
	_, err := f.newSender().WithHook(func(ctx context.Context, _, next *block.Tx) error {
		stored = next
		if err := swap(ctx, f.db, o.id, previous, next, "open", 0); err != nil {
			return err
		}
		return errCrash
	}).Transfer(f.t.Context(), client.Transfer{To: receiver[:], Amount: o.amount})
	if !errors.Is(err, errCrash) {
		f.t.Fatal(err)
	}
	return stored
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
	if _, state := f.read(); state != wantState || account.Balances["native"] != wantBalance {
		f.t.Errorf("the order is %s and the receiver has %v, want %s and %q", state, account.Balances, wantState,
			wantBalance)
	}
}

func TestCrashBeforeSending(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		f.crashAfterStoring(nil)
		f.finish("paid", "5")
	})
}

func TestCrashBeforeRecordingTheReceipt(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		if _, err := f.Client().Submit(f.t.Context(), f.crashAfterStoring(nil)); err != nil {
			f.t.Fatal(err)
		}
		f.finish("paid", "5")
	})
}

func TestMistypedOrderIsRejected(t *testing.T) {
	for _, amount := range []string{"12.50", strings.Repeat("1", block.MaxPayloadBytes)} {
		withOrder(t, amount, func(f fixture) { f.finish("rejected", "") })
	}
}

func TestTwoCopiesReadTheSameOrder(t *testing.T) {
	withOrder(t, "5", func(f fixture) {
		stale, _ := f.read()
		f.crashAfterStoring(nil)
		if _, err := pay(f.t.Context(), f.db, f.newSender(), stale); !errors.Is(err, errTakenOver) {
			f.t.Errorf("the slower copy got %v", err)
		}
		f.finish("paid", "5")
	})
}

// The rejection of an earlier transaction must not close an order that has since been assigned a different transaction.
func TestStaleRejectionIsNotRecorded(t *testing.T) {
	withOrder(t, "500", func(f fixture) {
		first := f.crashAfterStoring(nil)
		stale, _ := f.read()
		f.crashAfterStoring(first)
		if _, err := pay(f.t.Context(), f.db, f.newSender(), stale); !errors.Is(err, errTakenOver) {
			f.t.Errorf("the slower copy got %v", err)
		}
		if _, state := f.read(); state != "open" {
			f.t.Errorf("the order is %s", state)
		}
		f.finish("rejected", "")
	})
}
