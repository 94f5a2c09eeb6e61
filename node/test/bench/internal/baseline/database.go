package baseline

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/baton-ha/baton/node/localnet"
)

// Database is a single PostgreSQL server, without standbys or a front end.
type Database struct {
	// PID identifies the server's main process.
	PID int

	server  *postgresServer
	address string
	stop    context.CancelFunc
	running sync.WaitGroup
}

// StartDatabase creates a server in the new directory dir, and waits until it accepts connections at address. The
// caller must call [Database.Stop].
func StartDatabase(ctx context.Context, dir, address string) (*Database, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	server, err := newPostgresServer(Config{DataDir: dir, Password: rand.Text()})
	if err != nil {
		return nil, err
	}
	if err := server.initPrimary(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	d := &Database{server: server, address: address, stop: func() { cancel(nil) }}
	d.running.Go(func() {
		cancel(server.serve(ctx, Member{Raft: address}, "--synchronous_standby_names=", "--autovacuum=off",
			"--shared_buffers=128MB", "--wal_buffers=-1", "--plan_cache_mode=auto", "--log_min_messages=panic"))
	})
	err = localnet.Await(ctx, postgresTimeout, "PostgreSQL", func() (bool, error) { return d.ready(ctx) })
	if err != nil {
		err = errors.Join(err, context.Cause(ctx))
		d.Stop()
		return nil, err
	}
	return d, nil
}

// ready reports whether the server accepts connections, and sets PID.
func (d *Database) ready(ctx context.Context) (bool, error) {
	time.Sleep(100 * time.Millisecond) // each refused connection would add to the server's CPU time
	conn, err := pgx.Connect(ctx, d.URL("postgres"))
	if err != nil {
		return false, err
	}
	text, errRead := os.ReadFile(filepath.Join(d.server.dir, "db", "postmaster.pid"))
	_, errScan := fmt.Sscan(string(text), &d.PID)
	return true, errors.Join(errRead, errScan, conn.Close(ctx))
}

// URL returns the URL of the named database, including the password.
func (d *Database) URL(name string) string {
	return fmt.Sprintf("postgres://bench:%s@%s/%s?sslmode=disable", d.server.password, d.address, name)
}

// Program returns the path of one of PostgreSQL's programs, such as pg_dump.
func (d *Database) Program(name string) string { return filepath.Join(d.server.binDir, name) }

// Stop stops the server and waits until it has exited.
func (d *Database) Stop() {
	d.stop()
	d.running.Wait()
}
