// Package indextest provides helpers for index tests and benchmarks: a temporary PostgreSQL server, and an audit that
// compares an index database with the chain.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package indextest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	_ "modernc.org/sqlite"             // the driver "sqlite"
)

// errNoPostgres is returned by newPostgres if the server is not installed.
var errNoPostgres = errors.New("PostgreSQL is not installed: apt-get install postgresql")

// Postgres is a PostgreSQL server on loopback, with its files in a temporary directory.
type Postgres struct {
	binDir, dir string
	port        int
	owner       *syscall.Credential // set only if we run as root, which PostgreSQL refuses to run as
	server      *exec.Cmd           // nil while the server is stopped
	databases   atomic.Int64
}

// newPostgres starts a new server. The caller must call Close.
func newPostgres(ctx context.Context) (*Postgres, error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // Debian keeps it out of PATH
	if path, err := exec.LookPath("initdb"); err == nil && len(found) == 0 {
		found = []string{path}
	}
	if len(found) == 0 {
		return nil, errNoPostgres
	}
	dir, err := os.MkdirTemp("", "baton-postgres-")
	if err != nil {
		return nil, err
	}
	p := &Postgres{binDir: filepath.Dir(found[len(found)-1]), dir: dir}
	if err := p.create(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// NeedPostgres returns a server that runs until the test ends. If PostgreSQL is not installed, it skips the test, or
// fails it in CI.
func NeedPostgres(tb testing.TB) *Postgres {
	tb.Helper()
	p, err := newPostgres(tb.Context())
	if errors.Is(err, errNoPostgres) && os.Getenv("CI") != "true" {
		tb.Skip(err)
	}
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := p.Close(); err != nil {
			tb.Error(err)
		}
	})
	return p
}

func (p *Postgres) create(ctx context.Context) error {
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		if err != nil {
			return err
		}
		id, _ := strconv.Atoi(nobody.Uid) // always numeric on Unix
		p.owner = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
		if err := os.Chown(p.dir, id, id); err != nil {
			return err
		}
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer l.Close() //nolint:errcheck // it only keeps the port until the server starts
	p.port = l.Addr().(*net.TCPAddr).Port
	password := filepath.Join(p.dir, "password")
	if err := os.WriteFile(password, []byte("secret"), 0o644); err != nil {
		return err
	}
	out, err := p.command("initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--username=baton",
		"--auth=scram-sha-256", "--pwfile", password, "data").CombinedOutput()
	if err != nil {
		return fmt.Errorf("initdb: %w: %s", err, out)
	}
	_ = l.Close()
	return p.Start(ctx)
}

func (p *Postgres) command(binary string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(p.binDir, binary), args...) //nolint:noctx // Kill ends it
	cmd.Dir = p.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.owner}
	return cmd
}

// Start starts the server, and returns once it accepts queries.
func (p *Postgres) Start(ctx context.Context) error {
	log, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the server has its own copy
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		// PostgreSQL exits at startup while processes of a killed server still exist, so keep restarting it.
		if p.server == nil || !p.running() {
			server := p.command("postgres", "-D", "data", "-p", strconv.Itoa(p.port), "-h", "127.0.0.1", "-k", "",
				"-c", "dynamic_shared_memory_type=mmap")
			server.Stdout = log
			server.Stderr = log
			if err := server.Start(); err != nil {
				return err
			}
			p.server = server
		}
		err := Exec(ctx, p.url("postgres"), "SELECT 1")
		if err == nil {
			return nil
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			text, _ := os.ReadFile(log.Name()) // best effort, only for the error message
			return fmt.Errorf("start PostgreSQL: %w; its log ends with: %s", err, text[max(len(text)-1000, 0):])
		}
	}
}

// running reports whether the server process is still running. If it has exited, running reaps it.
func (p *Postgres) running() bool {
	ended, _ := syscall.Wait4(p.server.Process.Pid, nil, syscall.WNOHANG, nil)
	if ended != 0 {
		_ = p.server.Process.Release() // already reaped by Wait4
		p.server = nil
	}
	return ended == 0
}

// Kill sends SIGKILL to the server and to all its processes.
func (p *Postgres) Kill() {
	if p.server == nil {
		return
	}
	pid := p.server.Process.Pid
	_ = p.server.Process.Signal(syscall.SIGSTOP) // stop it from forking more children
	// Each child runs in its own session, so it must be killed individually. If /proc does not list the children, they
	// exit by themselves once they notice that the server has died.
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for text := range strings.FieldsSeq(string(children)) {
		if child, err := strconv.Atoi(text); err == nil {
			_ = syscall.Kill(child, syscall.SIGKILL) // it may have exited already
		}
	}
	_ = p.server.Process.Kill() // it may have exited already
	_ = p.server.Wait()         // only reports the kill signal
	p.server = nil
}

// Close stops the server and removes its files.
func (p *Postgres) Close() error {
	if p.server != nil {
		_ = p.server.Process.Signal(syscall.SIGQUIT) // immediate shutdown that still frees shared memory
		_ = p.server.Wait()                          // the exit status does not matter
	}
	return os.RemoveAll(p.dir)
}

func (p *Postgres) url(database string) string {
	return fmt.Sprintf("postgres://baton:secret@127.0.0.1:%d/%s?sslmode=disable", p.port, database)
}

// Environment returns the shell variable assignments with which psql connects to this server as an administrator.
func (p *Postgres) Environment() string {
	return fmt.Sprintf("PGHOST=127.0.0.1 PGPORT=%d PGUSER=baton PGPASSWORD=secret", p.port)
}

// NewDatabase creates an empty database, and returns its URL.
func (p *Postgres) NewDatabase(ctx context.Context) (string, error) {
	name := fmt.Sprint("chain", p.databases.Add(1))
	return p.url(name), Exec(ctx, p.url("postgres"), "CREATE DATABASE "+name)
}

// Open opens the database at location, which is "sqlite:FILE" or "postgres://…".
func Open(location string) (*sql.DB, error) {
	if file, ok := strings.CutPrefix(location, "sqlite:"); ok {
		return sql.Open("sqlite", "file:"+file+"?mode=rw&_pragma=busy_timeout(10000)")
	}
	return sql.Open("pgx", location)
}

// Exec runs a statement on a new connection.
func Exec(ctx context.Context, location, statement string) error {
	db, err := Open(location)
	if err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, statement)
	return errors.Join(err, db.Close())
}

// Rows runs a query on a new connection, and returns each row as a string of space-separated columns. JSON objects are
// normalized: their fields are sorted and whitespace is removed.
func Rows(ctx context.Context, location, query string) (lines []string, err error) {
	db, err := Open(location)
	if err != nil {
		return nil, err
	}
	defer db.Close() //nolint:errcheck // only read from
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // Err reports it
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values, targets := make([]sql.NullString, len(names)), make([]any, len(names))
	for i := range values {
		targets[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		columns := make([]string, len(values))
		for i, v := range values {
			columns[i] = canonicalJSON(v.String)
			if !v.Valid {
				columns[i] = "NULL"
			}
		}
		lines = append(lines, strings.Join(columns, " "))
	}
	return lines, rows.Err()
}
