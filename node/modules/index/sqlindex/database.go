package sqlindex

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxReaders is the maximum number of API queries that a node runs against the database concurrently.
const maxReaders = 4

// PostgresDriver provides the PostgreSQL operations that database/sql lacks. Package postgres implements it.
type PostgresDriver interface {
	// Open returns two connection pools for url without connecting, and a name for the database that contains no
	// password. session is the application_name of the writer's sessions. The error may contain the password.
	Open(url, session string) (name string, writer, reader *sql.DB, err error)
	// Copy executes a COPY FROM STDIN statement on a connection from one of those pools.
	Copy(ctx context.Context, conn *sql.Conn, statement string, input []byte) error
}

// database wraps an SQLite or PostgreSQL database. The differences between the two are confined to this file.
type database struct {
	name           string         // used in messages; never contains the password
	postgres       PostgresDriver // nil for SQLite
	dialect        *strings.Replacer
	writer, reader *sql.DB
}

// CheckDatabase returns the error that [Attach] would return for an invalid [Config.Database]. It does not connect to
// the database or create it.
func CheckDatabase(postgres PostgresDriver, location string) error {
	d, err := openDatabase(postgres, location, "", false)
	if err != nil {
		return fmt.Errorf("index.database: %w", err)
	}
	return d.close()
}

// openDatabase opens the database at location, "sqlite:FILE" or "postgres://…", without connecting to it yet. session
// is the PostgreSQL application_name for the writer's sessions. An SQLite file is created only if writes is true.
func openDatabase(postgres PostgresDriver, location, session string, writes bool) (*database, error) {
	if file, ok := strings.CutPrefix(location, "sqlite:"); ok {
		return openSQLite(file, writes)
	}
	if postgres == nil {
		return nil, errors.New(`this binary has no PostgreSQL driver: want "sqlite:FILE"`)
	}
	name, writer, reader, err := postgres.Open(location, session)
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok { // a file that the URL names, such as sslrootcert
		return nil, unreadable
	}
	if err != nil {
		return nil, errors.New(`want "sqlite:FILE" or a valid "postgres://USER:PASSWORD@HOST/DATABASE", ` +
			`with special characters in the password percent-encoded`)
	}
	d := &database{
		name: name, postgres: postgres, writer: writer, reader: reader,
		dialect: strings.NewReplacer(
			"{name}", `TEXT COLLATE "C"`, "{amount}", "NUMERIC(78)", "{json}", "JSONB", "{clustered}", "",
			"{time}", "TIMESTAMPTZ GENERATED ALWAYS AS (to_timestamp(time_ms / 1000.0)) STORED",
			"{by balance}", "balance", "{by $2}", "CAST($2 AS NUMERIC)", "{largest first}", "balance DESC",
			"{find}", "strpos",
		),
	}
	d.limitReaders()
	// Recycle connections regularly. After a database failover, an old connection may still lead to the former
	// primary, which would keep returning stale rows without an error.
	d.reader.SetConnMaxLifetime(time.Minute)
	d.writer.SetConnMaxLifetime(time.Minute)
	return d, nil
}

func openSQLite(file string, writes bool) (*database, error) {
	if !slices.Contains(sql.Drivers(), "sqlite") {
		return nil, errors.New(`the index requires the SQLite driver: add import _ "modernc.org/sqlite"`)
	}
	d := &database{name: file, dialect: strings.NewReplacer(
		"{name}", "TEXT", "{amount}", "TEXT", "{json}", "TEXT", "{clustered}", "WITHOUT ROWID",
		"{time}", "TEXT GENERATED ALWAYS AS (strftime('%Y-%m-%d %H:%M:%f', time_ms / 1000.0, 'unixepoch'))",
		"{by balance}", "length(balance), balance", "{by $2}", "length($2), $2",
		"{largest first}", "length(balance) DESC, balance DESC", "{find}", "instr",
	)}
	base := "file:" + (&url.URL{Path: file}).EscapedPath() + "?_pragma=busy_timeout(5000)"
	// The 64 MiB cache is large enough for the pages that one batch touches. Checkpoints are infrequent, so that a
	// page that changes often is copied to the database file only once.
	const writing = "&_txlock=immediate&_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)" +
		"&_pragma=cache_size(-65536)&_pragma=wal_autocheckpoint(8192)&_pragma=journal_size_limit(134217728)" +
		"&_pragma=temp_store(MEMORY)"
	const reading = "&mode=rw&_pragma=query_only(1)" // mode=rw does not create a missing file
	var errs [2]error
	if writes {
		d.writer, errs[0] = sql.Open("sqlite", base+writing)
	} else {
		d.writer, errs[0] = sql.Open("sqlite", base+reading)
	}
	d.reader, errs[1] = sql.Open("sqlite", base+reading)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	d.writer.SetMaxOpenConns(1)
	d.limitReaders()
	return d, nil
}

func (d *database) limitReaders() {
	d.reader.SetMaxOpenConns(maxReaders)
	d.reader.SetMaxIdleConns(maxReaders)
}

// reconnect closes the idle PostgreSQL connections, which may point to a standby or a dead server after a failover.
func (d *database) reconnect() {
	if d.postgres != nil {
		for _, pool := range []*sql.DB{d.writer, d.reader} {
			pool.SetMaxIdleConns(0)
			pool.SetMaxIdleConns(maxReaders)
		}
	}
}

// withShortTimeout returns a context with the timeout for a cheap statement. The timeout is longer for SQLite, where
// the statement may have to wait for a batch to finish.
func (d *database) withShortTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if d.postgres != nil {
		return context.WithTimeout(ctx, responseTimeout)
	}
	return context.WithTimeout(ctx, statementTimeout)
}

// checkpoint copies SQLite's write-ahead log into the database file, and returns an error if the number of pages left
// in the log exceeds most. We run it explicitly because SQLite's automatic checkpoints fail silently, and the log
// grows without bound while they do.
func (d *database) checkpoint(ctx context.Context, most int) error {
	var busy, pages, copied int
	if err := d.writer.QueryRowContext(ctx, `PRAGMA wal_checkpoint(PASSIVE)`).Scan(&busy, &pages, &copied); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	if pages-copied > most {
		return errors.New("the -wal file keeps growing because another process holds a transaction open; end " +
			"that transaction")
	}
	return nil
}

func (d *database) close() error { return errors.Join(d.reader.Close(), d.writer.Close()) }

// withReadTx runs fn in a read-only transaction that sees a consistent snapshot of the database.
func (d *database) withReadTx(ctx context.Context, fn func(*sql.Tx) error) error {
	opts := &sql.TxOptions{ReadOnly: true}
	if d.postgres != nil {
		opts.Isolation = sql.LevelRepeatableRead
	}
	tx, err := d.reader.BeginTx(ctx, opts)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // nothing was written
	return fn(tx)
}

// terminateStalledWriters terminates the PostgreSQL sessions of writers whose open transaction has been waiting for its
// client for longer than takeoverDelay. Otherwise a frozen or partitioned writer would hold its locks for hours. SQLite
// has no equivalent, so there it does nothing.
func (d *database) terminateStalledWriters(ctx context.Context, takeoverDelay time.Duration) error {
	if d.postgres == nil {
		return nil
	}
	ctx, cancel := d.withShortTimeout(ctx)
	defer cancel()
	_, err := d.writer.ExecContext(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
		WHERE application_name = current_setting('application_name') AND datname = current_database()
		AND usename = current_user AND xact_start IS NOT NULL AND wait_event = 'ClientRead'
		AND state_change < now() - $1 * interval '1 second'`, takeoverDelay.Seconds())
	return err
}

// writeTx is a read-write database transaction.
type writeTx struct {
	*sql.Tx
	db       *database
	conn     *sql.Conn
	prepared map[string]*sql.Stmt // closed automatically when the transaction ends
}

// indexSettings disables sequential scans in a PostgreSQL transaction. Otherwise a plan that was prepared while a table
// was small would keep scanning the whole table as it grows.
const indexSettings = `SET LOCAL enable_seqscan = off; SET LOCAL jit = off; `

// preferIndexes applies indexSettings to a transaction that reads.
func (d *database) preferIndexes(ctx context.Context, tx *sql.Tx) (err error) {
	if d.postgres != nil {
		_, err = tx.ExecContext(ctx, indexSettings)
	}
	return err
}

// lockTimeout is how long a writer waits for a PostgreSQL lock. After a timeout, it terminates any stalled writers
// (see terminateStalledWriters) and retries.
const lockTimeout = "3s"

// withWriteTx runs fn in a transaction, and commits it if fn returns nil.
func (d *database) withWriteTx(ctx context.Context, fn func(*writeTx) error) error {
	conn, err := d.writer.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // it only returns to the pool
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // it fails after a commit, and with a broken connection
	if d.postgres != nil {
		const settings = indexSettings + `SET LOCAL synchronous_commit = off;
			SET LOCAL lock_timeout = '` + lockTimeout + `'`
		if _, err := tx.ExecContext(ctx, settings); err != nil {
			return err
		}
	}
	if err := fn(&writeTx{tx, d, conn, map[string]*sql.Stmt{}}); err != nil {
		return err
	}
	return tx.Commit()
}

// lockSchema serializes schema changes and index initialization among indexers. The lock is held until the transaction
// ends. SQLite needs no lock, because it allows only one writer at a time.
func (tx *writeTx) lockSchema(ctx context.Context) error {
	if tx.db.postgres == nil {
		return nil
	}
	_, err := tx.ExecContext(ctx, `SELECT pg_advisory_xact_lock(hashtext('baton index ' || current_schema()))`)
	return err
}

// rowBuffer collects the rows to insert into one table. Each value is an int64, a string or nil.
type rowBuffer struct {
	table, columns string
	// conflict is the ON CONFLICT clause, or empty if the rows are known to be new.
	conflict string
	values   []any // all rows, concatenated
}

func (r *rowBuffer) add(values ...any) { r.values = append(r.values, values...) }

func (r *rowBuffer) width() int { return strings.Count(r.columns, ",") + 1 }

// insert writes the collected rows of each table, using COPY where possible.
func (tx *writeTx) insert(ctx context.Context, tables ...*rowBuffer) error {
	for _, r := range tables {
		var err error
		if tx.db.postgres != nil && r.conflict == "" {
			err = tx.copyRows(ctx, r)
		} else {
			err = tx.insertValues(ctx, r)
		}
		if err != nil {
			return fmt.Errorf("write %s: %w", r.table, err)
		}
	}
	return nil
}

// insertValues writes r with multi-row INSERT statements. It uses only a few fixed row counts, so that each statement
// can be prepared once and reused.
func (tx *writeTx) insertValues(ctx context.Context, r *rowBuffer) error {
	values := r.values
	width := r.width()
	most := 16
	// With OR FAIL, SQLite does not keep a journal for rolling back a single statement. We do not need one, because
	// any error aborts the whole transaction.
	verb := "INSERT OR FAIL"
	if tx.db.postgres != nil {
		most = 256 // each statement is a round trip
		verb = "INSERT"
	}
	for count := most; count > 0; count /= 4 {
		size := count * width
		if len(values) < size {
			continue
		}
		query := fmt.Sprintf("%s INTO %s (%s) VALUES %s %s", verb, r.table, r.columns,
			tx.db.placeholders(count, width), r.conflict)
		for ; len(values) >= size; values = values[size:] {
			if err := tx.execPrepared(ctx, query, values[:size]); err != nil {
				return err
			}
		}
	}
	return nil
}

// execPrepared executes a frequently repeated statement. For SQLite it prepares the statement once per transaction; the
// PostgreSQL driver caches prepared statements itself.
func (tx *writeTx) execPrepared(ctx context.Context, query string, args []any) (err error) {
	if tx.db.postgres != nil {
		_, err = tx.ExecContext(ctx, query, args...)
		return err
	}
	if tx.prepared[query] == nil {
		if tx.prepared[query], err = tx.PrepareContext(ctx, query); err != nil {
			return err
		}
	}
	// Use a context that cannot be cancelled, because the SQLite driver otherwise starts a goroutine for each call.
	// Cancelling ctx still aborts the transaction.
	_, err = tx.prepared[query].ExecContext(context.WithoutCancel(ctx), args...)
	return err
}

// placeholders returns count parenthesized tuples of width SQL parameters each, for example "($1, $2), ($3, $4)".
func (d *database) placeholders(count, width int) string {
	var text strings.Builder
	for i := range count * width {
		switch {
		case i == 0:
			text.WriteString("(")
		case i%width == 0:
			text.WriteString("), (")
		default:
			text.WriteString(", ")
		}
		if d.postgres != nil {
			text.WriteString("$" + strconv.Itoa(i+1))
		} else {
			text.WriteString("?") // faster than $N, for which the SQLite driver scans all arguments
		}
	}
	return text.String() + ")"
}

// copyRows writes rows with PostgreSQL's COPY, in its text format.
func (tx *writeTx) copyRows(ctx context.Context, r *rowBuffer) error {
	if len(r.values) == 0 {
		return nil
	}
	text, width := make([]byte, 0, 32*len(r.values)), r.width()
	for i, value := range r.values {
		switch v := value.(type) {
		case int64:
			text = strconv.AppendInt(text, v, 10)
		case string:
			text = appendEscaped(text, v)
		default:
			text = append(text, `\N`...)
		}
		if text = append(text, '\t'); i%width == width-1 {
			text[len(text)-1] = '\n'
		}
	}
	return tx.db.postgres.Copy(ctx, tx.conn, fmt.Sprintf("COPY %s (%s) FROM STDIN", r.table, r.columns), text)
}

func appendEscaped(text []byte, value string) []byte {
	const special, letters = "\\\t\n\r", `\tnr`
	for {
		i := strings.IndexAny(value, special)
		if i < 0 {
			return append(text, value...)
		}
		text = append(append(text, value[:i]...), '\\', letters[strings.IndexByte(special, value[i])])
		value = value[i+1:]
	}
}
