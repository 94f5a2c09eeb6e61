package features

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

// indexDatabase is the PostgreSQL database of the first indexer. The second indexer uses SQLite.
const indexDatabase = "indexed"

// These queries read the same rows from the index as the API does.
const (
	historyQuery = `SELECT t.hash, t.sender, b.hash, m.fields::text, e.fields::text, COALESCE(c.balance, 0)::text
		FROM (SELECT * FROM account_transactions WHERE account = $1 ORDER BY height DESC, tx_index DESC LIMIT %d) a
		JOIN transactions t USING (height, tx_index) JOIN blocks b USING (height)
		JOIN messages m USING (height, tx_index) JOIN events e USING (height, tx_index)
		LEFT JOIN balance_changes c ON c.account = $1 AND c.asset = e.fields->>'asset' COLLATE "C"
			AND c.height = e.height AND c.event_index = e.event_index`
	balanceQuery = `SELECT balance::text FROM balance_changes WHERE account = $1 AND asset = 'native' AND height <= %d
		ORDER BY height DESC, event_index DESC LIMIT 1`
	ownersQuery = `SELECT account, balance::text FROM balances WHERE asset = $1 AND balance <> '0'
		ORDER BY balances.balance DESC, account DESC LIMIT %d`
)

// indexRows fill and query the SQL index, on both databases.
func (w *world) indexRows(ctx context.Context) (rows []row) {
	limit, past := min(10*w.Size, 2*w.Batches, 100), w.lastPaid()/2
	active := func(i int) []byte { return sender(1 + i%(baseBatch-1)) } // the first sender also has the small blocks
	catchUps := []job{
		once(w.catchUpPostgres(ctx, w.Shop.Roles[0])),
		once(w.catchUp(ctx, w.Shop.Roles[1])),
	}
	direct := func(sql string, arg func(i int) string) reference {
		return newReference("one PostgreSQL query", w.queryIndex(ctx, sql, arg).after(catchUps[0].run))
	}
	history := direct(fmt.Sprintf(historyQuery, limit), func(i int) string { return hex.EncodeToString(active(i)) })
	balance := direct(fmt.Sprintf(balanceQuery, past), w.accountHex)
	owners := direct(fmt.Sprintf(ownersQuery, limit), func(int) string { return "native" })
	_, restore := w.dumpAndRestore(ctx, indexDatabase)
	restore.job = restore.job.after(catchUps[0].run)
	for i, kind := range []string{"PostgreSQL", "SQLite"} {
		indexer := w.Shop.Roles[i]
		read := func(f func(c *client.Client, i int) error) job {
			var c *client.Client
			return w.baton.on(append(slices.Clone(w.baton.nodes), indexer)...).with(w.Postgres.PID).
				repeat(func(i int) error { return f(c, i) }).
				after(func() (err error) {
					c, err = w.connect(indexer)
					return errors.Join(err, catchUps[i].run())
				})
		}
		rows = append(rows,
			row{"index: sync and catch-up, " + kind, catchUps[i], restore},
			row{"index: history page, " + kind, read(func(c *client.Client, i int) error {
				return discard(c.AccountHistory(ctx, active(i), api.HistoryQuery{Limit: limit}))
			}), history},
			row{"index: past balance, " + kind, read(func(c *client.Client, i int) error {
				return discard(c.BalancesAt(ctx, w.account(i), api.PointInTime{Height: past}))
			}), balance},
			row{"index: owners page, " + kind, read(func(c *client.Client, _ int) error {
				return discard(c.AssetOwners(ctx, "native", "", limit))
			}), owners})
	}
	return rows
}

// catchUpPostgres is like catchUp, but first gives the indexer a PostgreSQL database. Afterwards it gathers the
// planner's statistics, because autovacuum is off.
func (w *world) catchUpPostgres(ctx context.Context, n *localnet.Node) job {
	url := w.Postgres.URL(indexDatabase)
	return func() (Cost, error) {
		c, err := w.catchUp(ctx, n).after(func() error {
			return errors.Join(discard(w.db.Exec(ctx, "CREATE DATABASE "+indexDatabase)),
				os.WriteFile(filepath.Join(n.Dir, "database"), []byte(url), 0o600),
				n.Configure("index", "database", "file:database"))
		})()
		return c, errors.Join(err, discard(runCommand(ctx, w.Postgres.Program("psql"), url, "--command", "ANALYZE")))
	}
}

// catchUp measures a new indexer until it has indexed the chain.
func (w *world) catchUp(ctx context.Context, n *localnet.Node) job {
	last := int(w.offered[len(w.offered)-1].Height) + smallBlocks
	return w.start(ctx, w.baton.on(n).with(w.Postgres.PID), func(*localnet.Node, api.Status) bool {
		height, err := n.Metric(ctx, "index_height")
		return err == nil && height >= last
	})
}

// queryIndex measures a query of the index in PostgreSQL. arg returns the argument of the i-th query.
func (w *world) queryIndex(ctx context.Context, sql string, arg func(i int) string) job {
	return func() (Cost, error) {
		db, err := pgx.Connect(ctx, w.Postgres.URL(indexDatabase))
		if err != nil {
			return Cost{}, err
		}
		defer db.Close(ctx) //nolint:errcheck // only read from
		return w.postgres.repeat(func(i int) error { return query(ctx, db, nil, sql, arg(i)) })()
	}
}
