package sqlindex

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// migrations lists the steps that lead from an empty database to the current schema. Never change a step once it has
// been released. Words in braces, such as {amount}, are placeholders for dialect-specific SQL. coding/indexer.md
// documents the tables for users. [amountViews] contains the current definitions of the views with amounts.
var migrations = []string{`
CREATE TABLE cursors (
	name   TEXT PRIMARY KEY,
	height BIGINT NOT NULL,
	writer TEXT NOT NULL
);
CREATE TABLE blocks (
	height        BIGINT PRIMARY KEY,
	hash          {name} NOT NULL,
	time_ms       BIGINT NOT NULL,
	time          {time},
	chain_version TEXT NOT NULL,
	proposer      TEXT NOT NULL,
	state_root    TEXT NOT NULL,
	transactions  INTEGER NOT NULL
) {clustered};
CREATE INDEX blocks_by_hash ON blocks (hash);
CREATE INDEX blocks_by_time ON blocks (time_ms, height);
CREATE TABLE transactions (
	height          BIGINT NOT NULL,
	tx_index        INTEGER NOT NULL,
	hash            {name} NOT NULL,
	sender          {name} NOT NULL,
	nonce           BIGINT NOT NULL,
	idempotency_key {name},
	PRIMARY KEY (height, tx_index)
) {clustered};
CREATE INDEX transactions_by_hash ON transactions (hash);
CREATE INDEX transactions_by_key ON transactions (sender, idempotency_key) WHERE idempotency_key IS NOT NULL;
CREATE TABLE messages (
	height        BIGINT NOT NULL,
	tx_index      INTEGER NOT NULL,
	message_index INTEGER NOT NULL,
	type          {name} NOT NULL,
	fields        {json} NOT NULL,
	PRIMARY KEY (height, tx_index, message_index)
) {clustered};
CREATE TABLE events (
	height      BIGINT NOT NULL,
	tx_index    INTEGER NOT NULL,
	event_index INTEGER NOT NULL,
	type        {name} NOT NULL,
	fields      {json} NOT NULL,
	PRIMARY KEY (height, tx_index, event_index)
) {clustered};
CREATE INDEX other_events_by_type ON events (type, height) WHERE type <> 'transfer';
CREATE TABLE account_transactions (
	account  {name} NOT NULL,
	height   BIGINT NOT NULL,
	tx_index INTEGER NOT NULL,
	PRIMARY KEY (account, height, tx_index)
) {clustered};
CREATE TABLE assets (
	asset  {name} PRIMARY KEY,
	supply {amount} NOT NULL,
	owners BIGINT NOT NULL
) {clustered};
CREATE TABLE balances (
	account {name} NOT NULL,
	asset   {name} NOT NULL,
	balance {amount} NOT NULL,
	PRIMARY KEY (account, asset)
) {clustered};
CREATE INDEX balances_by_size ON balances (asset, {by balance}, account) WHERE balance <> '0';
CREATE TABLE balance_changes (
	account     {name} NOT NULL,
	asset       {name} NOT NULL,
	height      BIGINT NOT NULL,
	event_index INTEGER NOT NULL,
	tx_index    INTEGER,
	kind        TEXT NOT NULL,
	amount      {amount} NOT NULL,
	balance     {amount} NOT NULL,
	PRIMARY KEY (account, asset, height, event_index)
) {clustered};
CREATE TABLE withdrawals (
	bridge        {name} NOT NULL,
	id            BIGINT NOT NULL,
	account       {name} NOT NULL,
	asset         {name} NOT NULL,
	amount        {amount} NOT NULL,
	receiver      TEXT NOT NULL,
	opened_height BIGINT,
	state         TEXT NOT NULL,
	closed_height BIGINT,
	PRIMARY KEY (bridge, id)
) {clustered};
CREATE INDEX withdrawals_by_account ON withdrawals (account);

CREATE VIEW message_log AS
SELECT m.height, b.time, t.hash AS tx_hash, t.sender, t.idempotency_key, m.type, m.fields
FROM messages m JOIN transactions t USING (height, tx_index) JOIN blocks b USING (height);

CREATE VIEW event_log AS
SELECT e.height, e.event_index, b.time, t.hash AS tx_hash, t.sender, e.type, e.fields
FROM events e JOIN transactions t USING (height, tx_index) JOIN blocks b USING (height);

CREATE VIEW transfers AS
SELECT height, event_index, time, tx_hash, type AS kind, fields->>'from' AS payer, fields->>'to' AS payee,
	fields->>'asset' AS asset,
	CAST(CASE WHEN type IN ('transfer', 'fee', 'mint', 'burn') THEN fields->>'amount' END AS NUMERIC) AS amount
FROM event_log WHERE type IN ('transfer', 'fee', 'mint', 'burn');

CREATE VIEW deposits AS
SELECT height, time, fields->>'bridge' AS bridge, fields->>'account' AS account, fields->>'asset' AS asset,
	CAST(CASE WHEN type = 'bridge.deposit' THEN fields->>'amount' END AS NUMERIC) AS amount
FROM event_log WHERE type = 'bridge.deposit' AND type <> 'transfer';

CREATE VIEW statements AS
SELECT c.account, c.asset, c.height, c.event_index, b.time, t.hash AS tx_hash, c.kind,
	CAST(c.amount AS NUMERIC) AS amount, CAST(c.balance AS NUMERIC) AS balance
FROM balance_changes c JOIN blocks b USING (height) LEFT JOIN transactions t USING (height, tx_index);

CREATE VIEW holdings AS
SELECT account, asset, CAST(balance AS NUMERIC) AS balance FROM balances WHERE balance <> '0';
`}

// createInfo creates index_info, a single-row table that exists in every version of the schema. PostgreSQL refuses to
// update a published table without a primary key.
const createInfo = `CREATE TABLE IF NOT EXISTS index_info (
	chain_id           TEXT PRIMARY KEY,
	genesis            TEXT NOT NULL,
	first_height       BIGINT NOT NULL,
	built_height       BIGINT NOT NULL,
	schema_version     INTEGER NOT NULL,
	app_schema_version INTEGER NOT NULL
)`

// Names of the built-in cursors. In addition, each webhook has its own cursor.
const (
	cursorBlocks = "blocks" // created once the opening balances are written
	cursorApp    = "app"    // tracks the application's tables; never ahead of cursorBlocks
)

// cursor is a row of the cursors table: the height that a job has reached, and the indexer that performs it.
type cursor struct {
	height block.Height
	writer string
}

// position is a snapshot of an index's metadata: its chain, schema versions and cursors. It is shared between
// goroutines, so it must not be modified after it has been read.
type position struct {
	chainID, genesis  string
	first             block.Height // height of the opening balances
	built             block.Height // the cluster's height when the index was initialized
	schema, appSchema int
	cursors           map[string]cursor
	hash              string // hash of the latest indexed block
}

func (p *position) height() block.Height { return p.cursors[cursorBlocks].height }

func (p *position) initialized() bool {
	_, ok := p.cursors[cursorBlocks]
	return ok
}

// complete reports whether the index contains the history that existed when it was initialized (X6).
func (p *position) complete() bool { return p.initialized() && p.height() >= p.built }

// querier is a *sql.DB or a *sql.Tx.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// readInfo reads index_info and returns a position without cursors. It returns an error if the database belongs to
// another chain (X3), or if its schema is newer than this binary supports.
func (x *index) readInfo(ctx context.Context, q querier) (*position, error) {
	p := &position{cursors: map[string]cursor{}}
	err := q.QueryRowContext(ctx,
		`SELECT chain_id, genesis, first_height, built_height, schema_version, app_schema_version FROM index_info`).
		Scan(&p.chainID, &p.genesis, &p.first, &p.built, &p.schema, &p.appSchema)
	switch genesis := x.genesis; {
	case err != nil:
		return nil, err
	case p.genesis != genesis.Hash().String():
		return nil, fmt.Errorf("database contains the index of another chain (%s, genesis %.8s), but this node runs "+
			"%s (genesis %.8s); use another database",
			p.chainID, p.genesis, genesis.Header.ChainID, genesis.Hash().String())
	case p.schema > len(migrations):
		return nil, fmt.Errorf("database schema version %d is newer than this binary's version %d; upgrade this node",
			p.schema, len(migrations))
	case x.isWriter() && p.appSchema > len(x.appSchema):
		return nil, fmt.Errorf("the application's tables have schema version %d, but this binary supports only %d; "+
			"upgrade this node", p.appSchema, len(x.appSchema))
	}
	return p, nil
}

// readPosition is like readInfo, but also reads the cursors. It fails if the schema has not been migrated yet.
func (x *index) readPosition(ctx context.Context, q querier) (*position, error) {
	p, err := x.readInfo(ctx, q)
	if err != nil {
		return nil, err
	}
	if p.schema < len(migrations) {
		return nil, fmt.Errorf("database schema version %d is older than this binary's version %d; upgrade an indexer "+
			"so that it migrates the database", p.schema, len(migrations))
	}
	const query = `SELECT c.name, c.height, c.writer, COALESCE(b.hash, '')
		FROM cursors c LEFT JOIN blocks b USING (height)`
	var name, hash string
	var c cursor
	return p, scanRows(ctx, q, query, nil, []any{&name, &c.height, &c.writer, &hash}, func() {
		if p.cursors[name] = c; name == cursorBlocks {
			p.hash = hash
		}
	})
}

// migrate upgrades the index's tables and views, and the application's tables, to this binary's versions.
func (x *index) migrate(ctx context.Context) error {
	if err := x.db.withWriteTx(ctx, func(tx *writeTx) error { return tx.addInfoKey(ctx) }); err != nil {
		// Only an update needs the key, so a long query or a dump must not hold up the indexing.
		x.cfg.Logger.Warn().Err(err).Msg("failed to add a primary key to index_info; the next start tries again")
	}
	if err := x.migrateTables(ctx); err != nil {
		return err
	}
	return x.updateViews(ctx)
}

// addInfoKey adds the primary key to a PostgreSQL table index_info that was created without one.
func (tx *writeTx) addInfoKey(ctx context.Context) error {
	if tx.db.postgres == nil {
		return nil
	}
	if err := tx.lockSchema(ctx); err != nil {
		return err
	}
	var lacking bool
	err := tx.QueryRowContext(ctx, `SELECT to_regclass('index_info') IS NOT NULL AND NOT EXISTS
		(SELECT FROM pg_index WHERE indrelid = to_regclass('index_info') AND indisprimary)`).Scan(&lacking)
	if err == nil && lacking {
		_, err = tx.ExecContext(ctx, `ALTER TABLE index_info ADD PRIMARY KEY (chain_id)`)
	}
	return err
}

// migrateTables applies the missing migrations of the index and of the application, in one transaction.
func (x *index) migrateTables(ctx context.Context) error {
	return x.db.withWriteTx(ctx, func(tx *writeTx) error {
		if err := tx.lockSchema(ctx); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, createInfo); err != nil {
			return err
		}
		genesis := x.genesis
		p, err := x.readInfo(ctx, tx)
		if errors.Is(err, sql.ErrNoRows) {
			p = &position{}
			_, err = tx.ExecContext(ctx, `INSERT INTO index_info VALUES ($1, $2, 0, 0, 0, 0)`,
				genesis.Header.ChainID, genesis.Hash().String())
		}
		if err == nil && len(x.cfg.Webhooks) > 0 {
			_, err = tx.ExecContext(ctx, createWebhookProgress)
		}
		if err != nil || p.schema == len(migrations) && p.appSchema == len(x.appSchema) {
			return err
		}
		if p.schema > 0 { // fence off any writer that still uses the old schema
			if _, err := tx.ExecContext(ctx, `UPDATE cursors SET writer = ''`); err != nil {
				return err
			}
		}
		for i := p.schema; i < len(migrations); i++ {
			if _, err := tx.ExecContext(ctx, x.db.dialect.Replace(migrations[i])); err != nil {
				return fmt.Errorf("migrate to schema %d: %w", i+1, err)
			}
		}
		for i := p.appSchema; i < len(x.appSchema); i++ {
			if _, err := tx.ExecContext(ctx, x.appSchema[i]); err != nil {
				return fmt.Errorf("step %d of the application's IndexSchema: %w", i+1, err)
			}
		}
		_, err = tx.ExecContext(ctx, `UPDATE index_info SET schema_version = $1, app_schema_version = $2`,
			len(migrations), len(x.appSchema))
		return err
	})
}

// scanRows runs a query, scans each row into the targets, and calls use after each.
func scanRows(ctx context.Context, q querier, query string, args, targets []any, use func()) error {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close() //nolint:errcheck // Err reports it
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		use()
	}
	return rows.Err()
}
