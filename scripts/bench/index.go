package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/bench/internal/load"
	"github.com/baton-ha/baton/node/modules/index/indextest"
)

// indexBench is a cluster with an indexer that runs only while it is measured.
type indexBench struct {
	*system
	indexer  *launch.Node
	gen      *generator
	shape    load.Shape
	measure  time.Duration
	database string
}

// runIndex measures how fast an index is built, and how closely it follows a chain under load.
func runIndex(ctx context.Context, bed *testbed, args []string) (err error) {
	b := &indexBench{}
	fs := bed.flags("bench index", 17900)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	clients := fs.String("clients", "512", "clients of the load; 24x64 means 24 that send lists of 64 transactions")
	fs.DurationVar(&b.measure, "measure", 10*time.Second, "duration of each load")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	if b.shape, err = load.ParseShape(*clients); err != nil {
		return fmt.Errorf("--clients %q: %w", *clients, err)
	}
	postgres, err := indextest.NewPostgres(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, postgres.Close()) }()
	files := config.InitOptions{Out: filepath.Join(bed.dir, "baton"), Fund: funds(), Indexers: 1}
	if b.system, err = bed.addBaton("baton", bed.baton, files); err != nil {
		return err
	}
	b.indexer = b.Roles[0]
	if b.gen, err = startLoad(bed.launcher); err != nil {
		return err
	}
	defer b.gen.close()
	if err := errors.Join(b.start(ctx), settle([]*system{b.system}, b.gen)); err != nil {
		return err
	}
	for _, name := range []string{"SQLite", "PostgreSQL"} {
		var databases [2]string
		for i := range databases {
			if databases[i] = "sqlite:" + filepath.Join(bed.dir, fmt.Sprint("index", i)); name != "SQLite" {
				if databases[i], err = postgres.NewDatabase(ctx); err != nil {
					return err
				}
			}
		}
		if err := b.report(ctx, name, databases); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return b.check(ctx, b.nonces)
}

// report makes all measurements of a kind of database, with two empty ones.
func (b *indexBench) report(ctx context.Context, name string, databases [2]string) error {
	alone, err := b.load(ctx)
	if err != nil {
		return err
	}
	txs := float64(sum(b.nonces))
	fmt.Printf("\r%s, %.0f transactions; the chain makes %.0f a second with %v clients\n", name, txs, alone.PerSecond,
		b.shape)
	line := func(what string, took time.Duration, note string) {
		rate := txs / took.Seconds()
		fmt.Printf("  %-44s %7.0f a second   x%.2f of the chain%s\n", what, rate, rate/alone.PerSecond, note)
	}
	if err := os.RemoveAll(b.indexer.Data); err != nil {
		return err
	}
	for i, what := range []string{"a new node: fetch, verify, execute and index", "a new index on that node"} {
		if b.indexer.Running() {
			stopProcess(b.indexer.Process())
		}
		b.database = databases[i]
		begun := time.Now()
		if err := errors.Join(b.indexer.Configure("index", "database", b.database), b.indexer.Start()); err != nil {
			return err
		}
		if err := b.awaitIndex(ctx); err != nil {
			return err
		}
		took := time.Since(begun)
		cpu, err := b.indexerCPU(ctx)
		if err != nil {
			return err
		}
		line(what, took, fmt.Sprintf("   %.0f us of the node's CPU time each", 1e6*cpu/txs))
	}
	if strings.HasPrefix(b.database, "postgres") {
		took, err := copyAgain(ctx, databases[0])
		if err != nil {
			return err
		}
		line("COPY of the same rows from files", took, "")
	}
	following, lags, err := b.loadAndWatch(ctx)
	if err != nil {
		return err
	}
	perTx := func(r *load.Result) float64 { return r.ServerCores / r.PerSecond }
	fmt.Printf("  under load a final block is in the index after %v in the median, %v at p99 (%d samples)\n",
		lags[len(lags)/2].Round(time.Millisecond), lags[len(lags)*99/100].Round(time.Millisecond), len(lags))
	fmt.Printf("  with the indexer on the same cores: x%.2f of the throughput, x%.2f of the processors' CPU time for "+
		"a transaction\n", following.PerSecond/alone.PerSecond, perTx(following)/perTx(alone))
	err = b.awaitIndex(ctx)
	stopProcess(b.indexer.Process())
	return err
}

func (b *indexBench) load(ctx context.Context) (*load.Result, error) {
	r, err := new(report).window(ctx, options{warm: time.Second, measure: b.measure}, b.system, b.shape, b.gen)
	if err == nil && len(r.Errors) > 0 {
		err = errors.New(strings.Join(r.Errors, "; "))
	}
	return r, err
}

// indexerCPU returns the CPU time of the indexer since its start, in seconds.
func (b *indexBench) indexerCPU(ctx context.Context) (seconds float64, err error) {
	metrics, err := b.indexer.Get(ctx, "/metrics")
	if err == nil {
		_, value, _ := strings.Cut(string(metrics), "\nprocess_cpu_seconds_total ")
		_, err = fmt.Sscan(value, &seconds)
	}
	return seconds, err
}

// awaitIndex waits until the index has the newest block. It asks the indexer, which costs less than a query.
func (b *indexBench) awaitIndex(ctx context.Context) error {
	st, err := b.await(ctx, true)
	if err != nil {
		return err
	}
	return launch.Await(ctx, 30*time.Minute, "the index", func() (bool, error) {
		h, err := b.indexer.Metric(ctx, "index_height")
		_ = launch.Sleep(ctx, 40*time.Millisecond) // Await checks the context
		return uint64(h) >= st.height, err
	})
}

// loadAndWatch is load. It also returns how long blocks took from the leader into the database, sorted.
func (b *indexBench) loadAndWatch(ctx context.Context) (r *load.Result, lags []time.Duration, err error) {
	st, err := b.await(ctx, true)
	if err != nil {
		return nil, nil, err
	}
	db, err := indextest.Open(b.database)
	if err != nil {
		return nil, nil, err
	}
	defer db.Close() //nolint:errcheck // only read from
	watching, stop := context.WithCancel(ctx)
	watched := make(chan error)
	go func() {
		type sample struct {
			height uint64
			at     time.Time
		}
		var open []sample
		var err error
		for i, newest := 0, st.height; err == nil && (watching.Err() == nil || len(open) > 0); i++ {
			if i%10 == 0 && watching.Err() == nil {
				if s, err := status(ctx, st.leader); err == nil && uint64(s.Height) > newest {
					newest = uint64(s.Height)
					open = append(open, sample{newest, time.Now()})
				}
			}
			var indexed uint64
			err = db.QueryRowContext(ctx, `SELECT height FROM cursors`).Scan(&indexed)
			for ; len(open) > 0 && open[0].height <= indexed; open = open[1:] {
				lags = append(lags, time.Since(open[0].at))
			}
			_ = launch.Sleep(ctx, 5*time.Millisecond) // the query checks the context
		}
		watched <- err
	}()
	r, err = b.load(ctx)
	stop()
	if err = errors.Join(err, <-watched); err == nil && len(lags) == 0 {
		err = errors.New("the load made no block")
	}
	slices.Sort(lags)
	return r, lags, err
}

// copyAgain writes the tables of a PostgreSQL database to files, empties them, and returns how long COPY takes to fill
// them again, with all their indexes. No writer can be faster.
func copyAgain(ctx context.Context, database string) (time.Duration, error) {
	each := func(statement string) error {
		return indextest.Exec(ctx, database, `DO $$ DECLARE t text; BEGIN
			FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = current_schema() LOOP
				EXECUTE format('`+statement+`', t, current_setting('data_directory') || '/' || t || '.copy');
			END LOOP; END $$`)
	}
	if err := errors.Join(each("COPY %I TO %L"), each("TRUNCATE %I")); err != nil {
		return 0, err
	}
	begun := time.Now()
	err := each("COPY %I FROM %L")
	return time.Since(begun), err
}
