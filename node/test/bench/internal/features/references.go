package features

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

// schema stores the shop's state and chain in PostgreSQL.
const schema = `
	CREATE TABLE accounts (key text PRIMARY KEY, nonce bigint, balances text);
	CREATE TABLE lots (id text PRIMARY KEY, asset text, price bigint, value text);
	CREATE INDEX ON lots (asset, price, id);
	CREATE TABLE blocks (height bigint PRIMARY KEY, header text);
	CREATE TABLE txs (hash text PRIMARY KEY, height bigint, n int, payload text, signature text, events text);
	CREATE INDEX ON txs (height, n)`

// maxEtcdPuts is below etcd's default limit for the operations in one request.
const maxEtcdPuts = 100

// references are the clients and meters of PostgreSQL and etcd.
type references struct {
	postgres, etcd meter
	db             *pgx.Conn
	kv             *clientv3.Client
	postgresStart  Cost
	copyAccounts   job
}

func (w *world) openReferences(ctx context.Context) (err error) {
	w.postgresStart = Cost{CPU: proc.TreeTime(w.Postgres.PID)}
	w.postgres = meter{pids: []int{w.Postgres.PID}, duration: w.Duration}
	w.etcd = meter{nodes: w.Etcd, duration: w.Duration}
	if w.kv, err = clientv3.New(clientv3.Config{Endpoints: []string{w.EtcdLeader}, Logger: zap.NewNop()}); err != nil {
		return err
	}
	if w.db, err = pgx.Connect(ctx, w.Postgres.URL("postgres")); err != nil {
		return err
	}
	return errors.Join(discard(w.db.Exec(ctx, schema)), w.etcd.calibrate(ctx))
}

func (r *references) closeReferences(ctx context.Context) {
	if r.kv != nil {
		_ = r.kv.Close()
	}
	if r.db != nil {
		_ = r.db.Close(ctx)
	}
}

// copyChain stores the shop's accounts, lots, blocks and receipts in PostgreSQL.
func (w *world) copyChain(ctx context.Context) error {
	sample, err := w.client.Block(ctx, w.paid[0].Height)
	if err != nil {
		return err
	}
	var accounts, lots, blocks, txs [][]any
	for i := range baseAccounts * w.Size {
		accounts = append(accounts, []any{w.accountHex(i), 0, `{"native":"1000"}`})
	}
	for i := range w.offered {
		lot := shop.Lot{Seller: chain.PublicKey(w.account(i)), Offer: offer(i)}
		value, err := json.Marshal(lot)
		if err != nil {
			return err
		}
		lots = append(lots, []any{lotID(i), lot.Asset, lot.Price, string(value)})
	}
	for _, r := range slices.Concat(w.paid, w.offered) {
		txs = append(txs, []any{
			r.Hash.String(), int64(r.Height), int(r.Index), sample.Transactions[0].Payload,
			r.Hash.String() + r.BlockHash.String(), string(r.Events), // two hashes are as long as a signature
		})
	}
	sample.Transactions = nil
	header, err := json.Marshal(sample)
	for height := range int64(w.offered[len(w.offered)-1].Height) + smallBlocks {
		blocks = append(blocks, []any{height, string(header)})
	}
	insert := func(table, columns string, rows [][]any) error {
		return discard(w.db.CopyFrom(ctx, pgx.Identifier{table}, strings.Fields(columns), pgx.CopyFromRows(rows)))
	}
	w.copyAccounts = once(w.postgres.single(func() error { return insert("accounts", "key nonce balances", accounts) }))
	return errors.Join(err, w.copyAccounts.run(), insert("lots", "id asset price value", lots),
		insert("blocks", "height header", blocks), insert("txs", "hash height n payload signature events", txs),
		discard(w.db.Exec(ctx, "VACUUM ANALYZE")))
}

// query runs a query that must return rows, and calls each, if it is not nil, with the columns of every row.
func query(ctx context.Context, db *pgx.Conn, each func(columns []string) error, sql string, args ...any) error {
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	columns := make([]string, len(rows.FieldDescriptions()))
	var targets []any
	for i := range columns {
		targets = append(targets, &columns[i])
	}
	tag, err := pgx.ForEachRow(rows, targets, func() error {
		if each == nil {
			return nil
		}
		return each(columns)
	})
	if err == nil && tag.RowsAffected() == 0 {
		return fmt.Errorf("no rows match %q", sql)
	}
	return err
}

// selectRow is the reference for reading one object. key returns the argument of the i-th query.
func (w *world) selectRow(ctx context.Context, sql string, key func(i int) string) reference {
	return newReference("PostgreSQL, one row", w.postgres.repeat(func(i int) error {
		return query(ctx, w.db, nil, sql, key(i))
	}))
}

// selectLots is the reference for listing lots. It decodes them, as the Go client does.
func (w *world) selectLots(ctx context.Context, clauses string) reference {
	decode := func(columns []string) error { return json.Unmarshal([]byte(columns[1]), new(shop.Lot)) }
	return newReference("PostgreSQL, range scan", w.postgres.repeat(func(int) error {
		return query(ctx, w.db, decode, "SELECT id, value FROM lots "+clauses)
	}))
}

// dumpAndRestore returns the references for saving and loading a database.
func (w *world) dumpAndRestore(ctx context.Context, database string) (dump, restore reference) {
	file, copied := w.path(database+".dump"), database+"_copy"
	dump = newReference("pg_dump", w.postgres.command(ctx,
		w.Postgres.Program("pg_dump"), "--format=custom", "--compress=0", "--file", file, w.Postgres.URL(database)))
	return dump, newReference("pg_restore", w.postgres.command(ctx,
		w.Postgres.Program("pg_restore"), "--dbname", w.Postgres.URL(copied), file).after(func() error {
		return errors.Join(dump.job.run(), discard(w.db.Exec(ctx, "CREATE DATABASE "+copied)))
	}))
}

// put stores value under n keys in one request to etcd.
func (w *world) put(ctx context.Context, prefix string, request, n int, value []byte) error {
	puts := make([]clientv3.Op, n)
	for i := range puts {
		puts[i] = clientv3.OpPut(prefix+w.accountHex(request*n+i), string(value))
	}
	return discard(w.kv.Txn(ctx).Then(puts...).Commit())
}

// etcdPuts is the reference for one write in a batch of n.
func (w *world) etcdPuts(ctx context.Context, n int) reference {
	n = min(n, maxEtcdPuts)
	return newReference("etcd put, unsigned", w.etcd.repeat(func(i int) error {
		return w.put(ctx, "", i, n, w.transferMessage(i))
	}).per(n))
}

// etcdReplay is the reference for replaying one event, from revisions that contain n events each.
func (w *world) etcdReplay(ctx context.Context, n int, value []byte) reference {
	const revisions = 50
	n = min(n, maxEtcdPuts)
	prefix := rand.Text()
	return newReference("etcd watch", w.etcd.repeat(func(int) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		left := revisions * n
		for changes := range w.kv.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
			if left -= len(changes.Events); left <= 0 {
				return nil
			}
		}
		return errors.New("etcd ended the watch")
	}).per(revisions*n).after(func() (err error) {
		for i := 0; i < revisions && err == nil; i++ {
			err = w.put(ctx, prefix, i, n, value)
		}
		return err
	}))
}
