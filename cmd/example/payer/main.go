// Command payer is an example service that pays each order in a SQLite database exactly once. It can be killed at any
// time, and several copies can share the database and the account. See "Make a payment exactly once" in
// node/docs/API.md.
//
// The guarantee holds as long as the chain loses no blocks. Before a recovery or a restore, stop all copies and follow
// "What payment services do" in node/docs/RECOVERY.md.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"os"
	"sync"
	"time"

	_ "modernc.org/sqlite" // registers the "sqlite" driver

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

const schema = `CREATE TABLE IF NOT EXISTS orders (
	id       INTEGER PRIMARY KEY,
	receiver TEXT NOT NULL,
	amount   TEXT NOT NULL,
	state    TEXT NOT NULL DEFAULT 'open', -- open, paid or rejected
	tx       TEXT NOT NULL DEFAULT '',     -- the latest signed transaction, as JSON
	tx_hash  TEXT NOT NULL DEFAULT '',
	height   INTEGER NOT NULL DEFAULT 0    -- from the receipt, to reopen the order if its block is lost
)`

type order struct {
	id                   int64
	receiver, amount, tx string
}

var errTakenOver = errors.New("another payer process has taken over")

// swap is a compare-and-swap. It stores next, state and height in the order only if the order is still open and its
// stored transaction is still previous (nil for none). Otherwise it returns errTakenOver.
func swap(ctx context.Context, db *sql.DB, id int64, previous, next *block.Tx, state string, height block.Height,
) error {
	previousHash := ""
	if previous != nil {
		previousHash = previous.Hash().String()
	}
	tx, err := json.Marshal(api.NewTxRequest(next))
	if err != nil {
		return err
	}
	result, err := db.ExecContext(ctx,
		`UPDATE orders SET state = ?, tx = ?, tx_hash = ?, height = ? WHERE id = ? AND state = 'open' AND tx_hash = ?`,
		state, string(tx), next.Hash().String(), height, id, previousHash)
	if err != nil {
		return err
	}
	if n, err := result.RowsAffected(); err != nil || n == 1 {
		return err
	}
	return errTakenOver
}

// pay sends an order's payment, or resumes its stored transaction, and records the outcome. After an error, the
// caller must reload the order from the database before it retries.
func pay(ctx context.Context, db *sql.DB, sender *client.Sender, o order) (state string, err error) {
	var latest *block.Tx // the transaction that this call is responsible for
	sender = sender.WithHook(func(ctx context.Context, previous, next *block.Tx) error {
		latest = next
		return swap(ctx, db, o.id, previous, next, "open", 0)
	})
	var receipt client.Receipt
	if o.tx == "" {
		message, _ := json.Marshal(map[string]string{ // strings always encode
			"type": "transfer", "to": o.receiver, "asset": client.NativeAsset, "amount": o.amount,
		})
		receipt, err = sender.Send(ctx, message)
	} else {
		var stored api.TxRequest
		if err := json.Unmarshal([]byte(o.tx), &stored); err != nil {
			return "", err
		}
		latest = stored.Tx()
		receipt, err = sender.Resume(ctx, latest)
	}
	switch {
	case err == nil:
		state = "paid"
	case errors.Is(err, client.ErrRejected):
		state = "rejected"
	default: // for example an unknown outcome, or an error from the hook
		return "", err
	}
	// An oversized order is rejected before it has a transaction.
	return state, swap(ctx, db, o.id, latest, cmp.Or(latest, &block.Tx{}), state, receipt.Height)
}

// payOpenOrders pays all open orders concurrently, so that they share blocks.
func payOpenOrders(ctx context.Context, db *sql.DB, sender *client.Sender) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	rows, err := db.QueryContext(ctx, `SELECT id, receiver, amount, tx FROM orders WHERE state = 'open'`)
	if err != nil {
		return err
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	for rows.Next() {
		var o order
		if err := rows.Scan(&o.id, &o.receiver, &o.amount, &o.tx); err != nil {
			return errors.Join(err, rows.Close())
		}
		calls.Go(func() {
			if state, err := pay(ctx, db, sender, o); err != nil {
				log.Printf("order %d: %v", o.id, err)
			} else {
				log.Printf("order %d is %s", o.id, state)
			}
		})
	}
	return rows.Err()
}

func openDatabase(ctx context.Context, file string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(30000)&_pragma=synchronous(FULL)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // SQLite allows only one writer anyway
	_, err = db.ExecContext(ctx, schema)
	return db, err
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: payer DATABASE KEYFILE URL...")
	}
	ctx := context.Background()
	db, dbErr := openDatabase(ctx, os.Args[1])
	key, keyErr := client.LoadKey(os.Args[2])
	nodes, nodesErr := client.New(os.Args[3:], client.Options{})
	if err := errors.Join(dbErr, keyErr, nodesErr); err != nil {
		log.Fatal(err)
	}
	sender := nodes.NewSender(key)
	for range time.Tick(200 * time.Millisecond) {
		if err := payOpenOrders(ctx, db, sender); err != nil {
			log.Print(err)
		}
	}
}
