package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// syncBench measures how nodes catch up, for one state size.
type syncBench struct {
	bed                      *testbed
	accounts, blocks, rounds int

	rows    []string                        // in the order in which they were first recorded
	figures map[string]map[string][]float64 // by row, system and round
}

// runSync measures how long a node takes to catch up after a restart, from an empty data directory and after an outage,
// for several state sizes and chain lengths.
func runSync(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench sync", 17800)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	fs.StringVar(&bed.before, "before", "", "second baton binary, measured in the same rounds")
	sizes := fs.String("accounts", "300000,1000000", "comma-separated numbers of accounts in the state")
	blocks := fs.Int("blocks", 16_000, "number of old blocks with one payment each, at least 1000")
	lengths := fs.String("chains", "20000,200000", "comma-separated chain lengths at which a node misses 2000 blocks")
	rounds := fs.Int("rounds", 3, "number of rounds at each size; the report shows their medians")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	run := func(accounts, blocks int, measure func(*syncBench, context.Context) error) error {
		b := &syncBench{
			bed: bed, accounts: accounts, blocks: blocks, rounds: *rounds,
			figures: map[string]map[string][]float64{},
		}
		defer b.print(os.Stdout) // partial results are useful even after an error
		return measure(b, ctx)
	}
	if err := forEachNumber(*sizes, func(n int) error { return run(n, *blocks, (*syncBench).measure) }); err != nil {
		return fmt.Errorf("--accounts %w", err)
	}
	err := forEachNumber(*lengths, func(n int) error { return run(gapAccounts, n, (*syncBench).measureGap) })
	if err != nil {
		return fmt.Errorf("--chains %w", err)
	}
	return nil
}

// forEachNumber calls f with each number in a comma-separated list, which may be empty. An error starts with the
// number.
func forEachNumber(list string, f func(int) error) error {
	for text := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		n, err := strconv.Atoi(text)
		if err == nil {
			err = f(n)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}

// measure runs the cases that depend on the state's size. The outage case grows the state, so it needs new clusters for
// each round. The other cases share their clusters.
func (b *syncBench) measure(ctx context.Context) error {
	err := b.withClusters(ctx, nil, func() error {
		return b.runSteps(ctx,
			syncStep{1, b.fill},
			syncStep{b.rounds, b.restart},
			syncStep{1, b.addOldBlocks},
			syncStep{b.rounds, b.measureEmptyFollower},
			syncStep{1, b.clientsDuringSync},
		)
	})
	for round := 0; round < b.rounds && err == nil; round++ {
		env := []string{fmt.Sprint("BATON_STATE_CHECKPOINT_BLOCKS=", awayCheckpointBlocks)}
		err = b.withClusters(ctx, env, func() error { return b.runSteps(ctx, syncStep{1, b.measureLaggingFollower}) })
	}
	return err
}

// withClusters starts a new cluster for each binary and calls f. It then checks the clusters for lost transactions, and
// deletes them.
func (b *syncBench) withClusters(ctx context.Context, env []string, f func() error) error {
	b.bed.env = env
	if err := b.bed.startAll(ctx); err != nil {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	for _, s := range b.bed.systems {
		if err := s.check(ctx, s.nonces); err != nil {
			return err
		}
	}
	b.bed.stopSystems()
	return errors.Join(os.RemoveAll(b.bed.path("baton")), os.RemoveAll(b.bed.path("before")))
}

// syncStep is a measurement, or the preparation for a measurement.
type syncStep struct {
	rounds int
	run    func(context.Context, *system) error
}

// runSteps runs each step on all systems. The order of the systems is reversed after each round.
func (b *syncBench) runSteps(ctx context.Context, steps ...syncStep) error {
	order := slices.Clone(b.bed.systems)
	for _, step := range steps {
		for range step.rounds {
			for _, s := range order {
				if err := step.run(ctx, s); err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
			}
			slices.Reverse(order)
		}
	}
	return nil
}

// record adds one round's measurement to a row of the report.
func (b *syncBench) record(s *system, row string, figure float64) {
	if b.figures[row] == nil {
		b.rows = append(b.rows, row)
		b.figures[row] = map[string][]float64{}
	}
	b.figures[row][s.name] = append(b.figures[row][s.name], figure)
}

func (b *syncBench) print(out io.Writer) {
	fmt.Fprintf(out, "\n%d accounts, %d old blocks; medians of %d rounds\n", b.accounts, b.blocks, b.rounds)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range b.rows {
		own, before := b.figures[row]["baton"], b.figures[row]["before"]
		fmt.Fprintf(w, "  %s\t%.2f %s", row, median(own), formatList(own))
		if len(before) > 0 {
			fmt.Fprintf(w, "\tbefore %.2f %s\tx%.2f", median(before), formatList(before), median(own)/median(before))
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // stdout
}

// plainCopy sends size bytes from memory over loopback into a file, and returns how long it took until they were
// durable. It is the baseline for a state transfer.
func plainCopy(ctx context.Context, path string, size int64) (took time.Duration, err error) {
	data := make([]byte, size)
	_, _ = rand.Read(data) // never fails
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer listener.Close() //nolint:errcheck // it has served
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = conn.Write(data) // the receiver counts the bytes
			_ = conn.Close()
		}
	}()
	startedAt := time.Now()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", listener.Addr().String())
	if err != nil {
		return 0, err
	}
	defer conn.Close() //nolint:errcheck // only read from
	file, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	_, err = io.CopyN(file, conn, size)
	err = errors.Join(err, file.Sync())
	took = time.Since(startedAt)
	return took, errors.Join(err, file.Close(), os.Remove(path))
}
