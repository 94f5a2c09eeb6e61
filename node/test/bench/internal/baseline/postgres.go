package baseline

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

//go:embed postgres.sql
var postgresSchema string

// postgresTimeout limits each wait for the database servers.
const postgresTimeout = 3 * time.Minute

// Postgres is a stateless front end of the ledger on PostgreSQL. The first member's database server is the primary, and
// the other members' servers are its standbys.
type Postgres struct {
	id      string
	members []Member
	primary *pgxpool.Pool
	local   *pgxpool.Pool // this node's own server, for reads
	queue   chan *request // nil unless Config.Batch is set
	fail    func(error)   // stops the node
}

// RunPostgres creates and runs a database server and its front end, until ctx is done or either fails.
func RunPostgres(ctx context.Context, cfg Config) error {
	ex, genesis, err := loadGenesis(cfg.Genesis)
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	self := cfg.Members[slices.IndexFunc(cfg.Members, func(m Member) bool { return m.ID == cfg.ID })]
	p := &Postgres{id: cfg.ID, members: cfg.Members, fail: cancel}
	if p.primary, err = newPool(ctx, cfg.Members[0], cfg.Password); err != nil {
		return err
	}
	if p.local, err = newPool(ctx, self, cfg.Password); err != nil {
		return err
	}
	server, err := p.createServer(ctx, cfg)
	if err != nil {
		return err
	}
	running.Go(func() { p.fail(server.serve(ctx, self)) })
	if cfg.Batch {
		p.queue = make(chan *request, maxBatch)
		running.Go(func() { p.commitBatches(ctx) })
	}
	if err = p.prepare(ctx, genesis, cfg.Recipients); err == nil {
		err = serve(ctx, self.API, ledgerBackend(p), ex, zerolog.New(os.Stderr).Level(zerolog.InfoLevel), nil)
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// newPool returns a pool of connections that prepare their statements and use the binary protocol.
func newPool(ctx context.Context, m Member, password string) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(postgresURL(m))
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig.Password = password
	// A few connections per core let commits share their fsyncs. Three full pools must fit in max_connections.
	cfg.MaxConns = int32(min(4*runtime.NumCPU(), 30))
	return pgxpool.NewWithConfig(ctx, cfg)
}

// createServer creates the data directory of this node's database server.
func (p *Postgres) createServer(ctx context.Context, cfg Config) (*postgresServer, error) {
	server, err := newPostgresServer(cfg)
	if err != nil {
		return nil, err
	}
	if p.Leading() {
		return server, server.initPrimary(ctx)
	}
	if err := localnet.Await(ctx, postgresTimeout, "the primary", func() (bool, error) {
		return true, p.primary.Ping(ctx)
	}); err != nil {
		return nil, err
	}
	return server, server.initStandby(ctx, p.members[0])
}

// prepare waits until the standbys have connected. On the primary, it then creates the tables and the accounts.
func (p *Postgres) prepare(ctx context.Context, genesis *chain.Genesis, recipients int) error {
	err := localnet.Await(ctx, postgresTimeout, "the standbys", func() (bool, error) {
		return true, p.checkQuorum(ctx)
	})
	if err != nil || !p.Leading() {
		return err
	}
	if _, err := p.primary.Exec(ctx, postgresSchema); err != nil {
		return fmt.Errorf("create the tables: %w", err)
	}
	var rows [][]any
	for key, held := range genesis.Balances {
		rows = append(rows, []any{key[:], 0, held[chain.NativeAsset].Big().Int64()})
	}
	for i := range recipients {
		key := aged.Account(i)
		rows = append(rows, []any{key[:], 0, 1})
	}
	columns := []string{"id", "nonce", "balance"}
	if _, err := p.primary.CopyFrom(ctx, pgx.Identifier{"accounts"}, columns, pgx.CopyFromRows(rows)); err != nil {
		return fmt.Errorf("create the accounts: %w", err)
	}
	_, err = p.primary.Exec(ctx, "VACUUM ANALYZE accounts") // otherwise autovacuum does this during a measurement
	return err
}

// checkQuorum returns an error unless commits wait for fsync, and all standbys take part in quorum commit.
func (p *Postgres) checkQuorum(ctx context.Context) error {
	var fsync, commit string
	var standbys int
	if err := p.primary.QueryRow(ctx, `
		SELECT current_setting('fsync'), current_setting('synchronous_commit'), count(*)
		FROM pg_stat_replication
		WHERE state = 'streaming' AND sync_state = 'quorum' AND application_name = 'walreceiver'`,
	).Scan(&fsync, &commit, &standbys); err != nil {
		return err
	}
	if want := len(p.members) - 1; fsync != "on" || commit != "on" || standbys != want {
		return fmt.Errorf("quorum commit is incomplete: fsync is %s, synchronous_commit is %s, and %d of %d standbys "+
			"take part", fsync, commit, standbys, want)
	}
	return nil
}

// Latest returns the ID of the latest database transaction, or 0 if the query fails.
func (p *Postgres) Latest(ctx context.Context) (height block.Height) {
	_ = p.primary.QueryRow(ctx, "SELECT txid_snapshot_xmax(txid_current_snapshot()) - 1").Scan(&height)
	return height
}

// Account implements server.AccountReader. It reads from this node's database server, which may be behind the primary.
func (p *Postgres) Account(ctx context.Context, pub [32]byte, _ bool) (api.Account, error) {
	a := api.Account{PublicKey: chain.PublicKey(pub).String()}
	var balance int64
	err := p.local.QueryRow(ctx, "SELECT nonce, balance FROM accounts WHERE id = $1", pub[:]).Scan(&a.Nonce, &balance)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return api.Account{}, fmt.Errorf("read an account: %w", err)
	}
	a.Balances = map[string]string{chain.NativeAsset: fmt.Sprint(balance)}
	return a, nil
}

// Status implements server.StatusReporter. The benchmark calls it before and after each measurement. A measurement
// without quorum commit would be meaningless, so in that case Status stops the node.
func (p *Postgres) Status() api.Status {
	ctx, cancel := context.WithTimeout(context.Background(), postgresTimeout)
	defer cancel()
	if err := p.checkQuorum(ctx); err != nil {
		p.fail(err)
	}
	s := api.Status{
		ID: p.id, State: api.StateFollower, Leader: p.members[0].ID, Height: p.Latest(ctx), PID: os.Getpid(),
		Members: []api.Member{},
	}
	if p.Leading() {
		s.State = api.StateLeader
	}
	return s
}

// Ready implements server.StatusReporter.
func (p *Postgres) Ready() error { return nil }

// Leading reports whether this node's database server is the primary.
func (p *Postgres) Leading() bool { return p.id == p.members[0].ID }
