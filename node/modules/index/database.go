package index

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite" // the driver "sqlite"
)

// readers is how many queries of the API a node runs at a time.
const readers = 4

// database is SQLite or PostgreSQL. Only this file depends on which.
type database struct {
	name           string // for messages, without a password
	postgres       bool
	dialect        *strings.Replacer
	writer, reader *sql.DB
}

// openDatabase opens the database of a URL, "sqlite:FILE" or "postgres://…", without connecting to it. session is the
// name of the writers' sessions in PostgreSQL. An SQLite file is created only if writes is set.
func openDatabase(location, session string, writes bool) (*database, error) {
	if file, ok := strings.CutPrefix(location, "sqlite:"); ok {
		return openSQLite(file, writes)
	}
	cfg, err := pgx.ParseConfig(location)
	if err != nil {
		return nil, errors.New(`want "sqlite:FILE" or a valid "postgres://USER:PASSWORD@HOST/DATABASE"`)
	}
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = 5 * time.Second
	}
	d := &database{
		name: fmt.Sprintf("%s on %s:%d", cfg.Database, cfg.Host, cfg.Port), postgres: true,
		dialect: strings.NewReplacer(
			"{name}", `TEXT COLLATE "C"`, "{amount}", "NUMERIC(78)", "{json}", "JSONB", "{clustered}", "",
			"{time}", "TIMESTAMPTZ GENERATED ALWAYS AS (to_timestamp(time_ms / 1000.0)) STORED",
			"{by balance}", "balance", "{by $2}", "CAST($2 AS NUMERIC)", "{largest first}", "balance DESC",
		),
		reader: stdlib.OpenDB(*cfg.Copy()),
	}
	cfg.RuntimeParams["application_name"] = session
	d.writer = stdlib.OpenDB(*cfg)
	d.limitReaders()
	// A server that has lost its address in a failover may go on answering with old rows, and without an error.
	d.reader.SetConnMaxLifetime(time.Minute)
	d.writer.SetConnMaxLifetime(time.Minute)
	return d, nil
}

func openSQLite(file string, writes bool) (*database, error) {
	d := &database{name: file, dialect: strings.NewReplacer(
		"{name}", "TEXT", "{amount}", "TEXT", "{json}", "TEXT", "{clustered}", "WITHOUT ROWID",
		"{time}", "TEXT GENERATED ALWAYS AS (strftime('%Y-%m-%d %H:%M:%f', time_ms / 1000.0, 'unixepoch'))",
		"{by balance}", "length(balance), balance", "{by $2}", "length($2), $2",
		"{largest first}", "length(balance) DESC, balance DESC",
	)}
	base := "file:" + (&url.URL{Path: file}).EscapedPath() + "?_pragma=busy_timeout(5000)"
	// The cache of 64 MiB holds the pages of a batch. Rare checkpoints copy a page that changes often only once.
	const writing = "&_txlock=immediate&_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)" +
		"&_pragma=cache_size(-65536)&_pragma=wal_autocheckpoint(8192)&_pragma=journal_size_limit(134217728)" +
		"&_pragma=temp_store(MEMORY)"
	const reading = "&mode=rw&_pragma=query_only(1)" // rw creates no file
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
	d.reader.SetMaxOpenConns(readers)
	d.reader.SetMaxIdleConns(readers)
}

// reconnect closes the idle connections to PostgreSQL. After a failover they lead to a standby, or nowhere.
func (d *database) reconnect() {
	if d.postgres {
		for _, pool := range []*sql.DB{d.writer, d.reader} {
			pool.SetMaxIdleConns(0)
			pool.SetMaxIdleConns(readers)
		}
	}
}

// briefly returns the context for a statement that has little work. In SQLite it may have to wait for a batch.
func (d *database) briefly(ctx context.Context) (context.Context, context.CancelFunc) {
	if d.postgres {
		return context.WithTimeout(ctx, answerTimeout)
	}
	return context.WithTimeout(ctx, statementTimeout)
}

// checkpoint copies SQLite's write-ahead log into the database. It returns an error if more than most pages are left.
// SQLite's own checkpoints report nothing, and the log grows without limit while they fail.
func (d *database) checkpoint(ctx context.Context, most int) error {
	var busy, pages, copied int
	if err := d.writer.QueryRowContext(ctx, `PRAGMA wal_checkpoint(PASSIVE)`).Scan(&busy, &pages, &copied); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	if pages-copied > most {
		return errors.New("its file -wal grows, because another program keeps a transaction open: end that")
	}
	return nil
}

func (d *database) close() error { return errors.Join(d.reader.Close(), d.writer.Close()) }

// read runs fn in a transaction that sees one state of the database.
func (d *database) read(ctx context.Context, fn func(*sql.Tx) error) error {
	opts := &sql.TxOptions{ReadOnly: true}
	if d.postgres {
		opts.Isolation = sql.LevelRepeatableRead
	}
	tx, err := d.reader.BeginTx(ctx, opts)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // nothing was written
	return fn(tx)
}

// endStalled ends the sessions of writers that have left a transaction waiting for longer than patience. A frozen or
// cut-off writer would keep its locks for hours. SQLite has no way to do that.
func (d *database) endStalled(ctx context.Context, patience time.Duration) error {
	if !d.postgres {
		return nil
	}
	ctx, cancel := d.briefly(ctx)
	defer cancel()
	_, err := d.writer.ExecContext(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
		WHERE application_name = current_setting('application_name') AND datname = current_database()
		AND usename = current_user AND xact_start IS NOT NULL AND wait_event = 'ClientRead'
		AND state_change < now() - $1 * interval '1 second'`, patience.Seconds())
	return err
}

// writeTx is a transaction that writes.
type writeTx struct {
	*sql.Tx
	db       *database
	conn     *sql.Conn
	prepared map[string]*sql.Stmt // they are closed with the transaction
}

// lockTimeout is how long a writer waits for a lock in PostgreSQL. Then it looks for stalled writers.
const lockTimeout = "3s"

// write runs fn in a transaction, and commits it if fn returns nil.
func (d *database) write(ctx context.Context, fn func(*writeTx) error) error {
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
	if d.postgres {
		// Without enable_seqscan = off, a plan that was prepared for a small table would go on scanning all of it.
		const settings = `SET LOCAL enable_seqscan = off; SET LOCAL jit = off; SET LOCAL synchronous_commit = off;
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

// lockSchema takes a lock until the end of the transaction. SQLite needs none, because it has one writer at a time.
func (tx *writeTx) lockSchema(ctx context.Context) error {
	if !tx.db.postgres {
		return nil
	}
	_, err := tx.ExecContext(ctx, `SELECT pg_advisory_xact_lock(hashtext('baton index ' || current_schema()))`)
	return err
}

// rows holds rows for a table. The values are int64, string or nil.
type rows struct {
	table, columns string
	// conflict is the clause ON CONFLICT, or empty for rows that are new.
	conflict string
	values   []any // row after row
}

func (r *rows) add(values ...any) { r.values = append(r.values, values...) }

func (r *rows) width() int { return strings.Count(r.columns, ",") + 1 }

// insert writes the rows of the tables.
func (tx *writeTx) insert(ctx context.Context, tables ...*rows) error {
	for _, r := range tables {
		var err error
		if tx.db.postgres && r.conflict == "" {
			err = tx.copy(ctx, r)
		} else {
			err = tx.insertValues(ctx, r)
		}
		if err != nil {
			return fmt.Errorf("write %s: %w", r.table, err)
		}
	}
	return nil
}

// insertValues writes many rows with each statement. It uses few different statements, so that each is prepared once.
func (tx *writeTx) insertValues(ctx context.Context, r *rows) error {
	values := r.values
	width := r.width()
	most := 16
	// With OR FAIL, SQLite keeps no journal to undo a single statement. An error ends the whole transaction anyway.
	verb := "INSERT OR FAIL"
	if tx.db.postgres {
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
			if err := tx.execOften(ctx, query, values[:size]); err != nil {
				return err
			}
		}
	}
	return nil
}

// execOften runs a statement that comes again and again. The driver of PostgreSQL keeps it prepared by itself.
func (tx *writeTx) execOften(ctx context.Context, query string, args []any) (err error) {
	if tx.db.postgres {
		_, err = tx.ExecContext(ctx, query, args...)
		return err
	}
	if tx.prepared[query] == nil {
		if tx.prepared[query], err = tx.PrepareContext(ctx, query); err != nil {
			return err
		}
	}
	// With a context that can end, the driver starts a goroutine for each call. The transaction still ends with ctx.
	_, err = tx.prepared[query].ExecContext(context.WithoutCancel(ctx), args...)
	return err
}

// placeholders returns count lists in parentheses, of width parameters each.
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
		if d.postgres {
			text.WriteString("$" + strconv.Itoa(i+1))
		} else {
			text.WriteString("?") // the driver looks for each $N in all arguments
		}
	}
	return text.String() + ")"
}

// copy writes rows with PostgreSQL's COPY, in its text format.
func (tx *writeTx) copy(ctx context.Context, r *rows) error {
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
	return tx.conn.Raw(func(conn any) error {
		_, err := conn.(*stdlib.Conn).Conn().PgConn().CopyFrom(ctx, bytes.NewReader(text),
			fmt.Sprintf("COPY %s (%s) FROM STDIN", r.table, r.columns))
		return err
	})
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
