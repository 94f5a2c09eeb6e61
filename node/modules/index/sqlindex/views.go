package sqlindex

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// amountView is a view that contains amounts. Each amount is a numeric column, and is repeated as text in a trailing
// column with the suffix _text, because SQLite's integers end at 9.2e18.
type amountView struct {
	name, columns string
	amounts       []amountColumn
	from          string
}

type amountColumn struct{ name, value string }

// amountViews replace the views of the same names in the first migration. They are not a migration themselves, because
// a higher schema_version would lock out older indexers, which never read these views. PostgreSQL can replace a view
// only if the existing columns keep their names, types and order.
var amountViews = []amountView{{
	name: "transfers",
	columns: `height, event_index, time, tx_hash, type AS kind, fields->>'from' AS payer, fields->>'to' AS payee,
	fields->>'asset' AS asset`,
	amounts: []amountColumn{
		{"amount", `CASE WHEN type IN ('transfer', 'fee', 'mint', 'burn') THEN fields->>'amount' END`},
	},
	from: `event_log WHERE type IN ('transfer', 'fee', 'mint', 'burn')`,
}, depositsView, {
	name:    "statements",
	columns: `c.account, c.asset, c.height, c.event_index, b.time, t.hash AS tx_hash, c.kind`,
	amounts: []amountColumn{{"amount", "c.amount"}, {"balance", "c.balance"}},
	from:    `balance_changes c JOIN blocks b USING (height) LEFT JOIN transactions t USING (height, tx_index)`,
}, {
	name:    "holdings",
	columns: `account, asset`,
	amounts: []amountColumn{{"balance", "balance"}},
	from:    `balances WHERE balance <> '0'`,
}}

// query returns the view's SELECT statement, in which numeric converts an amount.
func (v amountView) query(numeric func(amountColumn) string, withText bool) string {
	columns := []string{v.columns}
	for _, a := range v.amounts {
		columns = append(columns, fmt.Sprintf("CAST(%s AS NUMERIC) AS %s", numeric(a), a.name))
	}
	for _, a := range v.amounts {
		if withText {
			columns = append(columns, fmt.Sprintf("CAST(%s AS TEXT) AS %s_text", a.value, a.name))
		}
	}
	return "SELECT " + strings.Join(columns, ",\n\t") + "\nFROM " + v.from
}

// exactInSQLite returns an expression that fails if SQLite would round the amount. Outside triggers, SQLite has no
// function that raises an error, so the expression passes its message as an invalid JSON path.
func exactInSQLite(a amountColumn) string {
	return fmt.Sprintf(`CASE typeof(CAST(%[1]s AS NUMERIC))
		WHEN 'real' THEN json_extract('{}', (%[1]s) || ' is too large for SQLite: select %[2]s_text')
		ELSE %[1]s END`, a.value, a.name)
}

// updateViews installs the [amountViews] that are missing, and keeps everything that users have built on them.
func (x *index) updateViews(ctx context.Context) error {
	for _, v := range amountViews {
		if x.db.postgres == nil {
			err := x.db.withWriteTx(ctx, func(tx *writeTx) error { return x.updateSQLiteView(ctx, tx, v) })
			if err != nil {
				return fmt.Errorf("update view %s: %w", v.name, err)
			}
			continue
		}
		// PostgreSQL's amounts are exact anyway, so a long query or another owner must not hold up the indexing.
		if err := x.db.withWriteTx(ctx, func(tx *writeTx) error { return updatePostgresView(ctx, tx, v) }); err != nil {
			x.cfg.Logger.Warn().Err(err).Str("view", v.name).
				Msg("failed to add the _text columns to a view; the next start of an indexer tries again")
		}
	}
	return nil
}

// updatePostgresView replaces the view in place, which keeps its grants, triggers and dependent views. Its options,
// such as security_barrier, have to be repeated.
func updatePostgresView(ctx context.Context, tx *writeTx, v amountView) error {
	if err := tx.lockSchema(ctx); err != nil {
		return err
	}
	var current bool
	var options string
	if err := tx.QueryRowContext(ctx, `SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = $2),
		COALESCE(' WITH (' || array_to_string(reloptions, ', ') || ')', '')
		FROM pg_class c WHERE oid = to_regclass($1)`,
		v.name, v.amounts[0].name+"_text").Scan(&current, &options); err != nil || current {
		return err
	}
	_, err := tx.ExecContext(ctx, "CREATE OR REPLACE VIEW "+v.name+options+" AS "+
		v.query(func(a amountColumn) string { return a.value }, true))
	return err
}

// updateSQLiteView replaces the view. SQLite expands SELECT * whenever a view is used, so a new column can break a
// user's view, such as a UNION. In that case the amounts still become exact, but the text columns are left out.
func (x *index) updateSQLiteView(ctx context.Context, tx *writeTx, v amountView) error {
	create := func(withText bool) string { return "CREATE VIEW " + v.name + " AS " + v.query(exactInSQLite, withText) }
	existing, err := readStrings(ctx, tx, `SELECT sql FROM sqlite_schema WHERE type = 'view' AND name = $1`, v.name)
	if err != nil || slices.Contains(existing, create(true)) {
		return err
	}
	views, err := readStrings(ctx, tx, `SELECT name FROM sqlite_schema WHERE type = 'view'`)
	if err != nil {
		return err
	}
	isBroken := func(view string) bool {
		_, err := tx.ExecContext(ctx, `SELECT * FROM "`+strings.ReplaceAll(view, `"`, `""`)+`" LIMIT 0`)
		return err != nil
	}
	working := slices.DeleteFunc(views, isBroken)
	if err := replaceSQLiteView(ctx, tx, v.name, create(true)); err != nil {
		return err
	}
	broken := slices.IndexFunc(working, isBroken)
	if broken < 0 {
		return nil
	}
	x.cfg.Logger.Warn().Str("view", v.name).Str("dependent_view", working[broken]).
		Msg("the _text columns would break a dependent view; list the columns that it selects, and restart")
	return replaceSQLiteView(ctx, tx, v.name, create(false))
}

// replaceSQLiteView drops a view and runs create. It restores the view's triggers, which SQLite drops with it.
func replaceSQLiteView(ctx context.Context, tx *writeTx, name, create string) error {
	triggers, err := readStrings(ctx, tx,
		`SELECT sql FROM sqlite_schema WHERE type = 'trigger' AND lower(tbl_name) = $1`, name)
	if err != nil {
		return err
	}
	for _, statement := range append([]string{"DROP VIEW IF EXISTS " + name, create}, triggers...) {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// readStrings returns the rows of a query that has one column.
func readStrings(ctx context.Context, q querier, query string, args ...any) (rows []string, err error) {
	var row string
	err = scanRows(ctx, q, query, args, []any{&row}, func() { rows = append(rows, row) })
	return rows, err
}
