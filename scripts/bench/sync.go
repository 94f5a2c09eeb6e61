package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/bench/internal/load"
)

// syncTimeout bounds one fast sync.
const syncTimeout = 10 * time.Minute

// runSync measures the time until a node with an empty data directory is ready, beside a plain copy of as many bytes.
func runSync(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench sync", 17800)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	accounts := fs.Int("accounts", 500_000, "number of accounts in the state")
	rounds := fs.Int("rounds", 5, "number of rounds; the report has their medians")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	s, err := bed.addBaton("baton", bed.baton, config.InitOptions{Out: filepath.Join(bed.dir, "baton"), Fund: funds()})
	if err != nil {
		return err
	}
	for _, n := range s.Nodes { // a state is stored soon after the last account, and no limit hides the speed
		n.Env = []string{"BATON_STATE_CHECKPOINT_BLOCKS=4", "BATON_SYNC_RATE=0"}
	}
	if err := s.start(ctx); err != nil {
		return err
	}
	if s.nonces, err = load.Fill(ctx, chainID, s.addrs(), *accounts); err != nil {
		return err
	}
	var ready, transfer, copied, sizes, factors []float64
	for range *rounds {
		r, err := fastSync(ctx, s)
		if err != nil {
			return err
		}
		plain, err := plainCopy(ctx, filepath.Join(bed.dir, "copy"), r.bytes)
		if err != nil {
			return err
		}
		ready, transfer = append(ready, r.ready.Seconds()), append(transfer, r.transfer.Seconds())
		copied, sizes = append(copied, plain.Seconds()), append(sizes, float64(r.bytes)/1e6)
		factors = append(factors, r.ready.Seconds()/plain.Seconds())
	}
	fmt.Printf("%d accounts, %.0f MB of state; medians of %d rounds\n", *accounts, median(sizes), *rounds)
	fmt.Printf("  an empty node is ready after     %6.2f s %s\n", median(ready), formatList(ready))
	fmt.Printf("  of that, the transfer takes      %6.2f s\n", median(transfer))
	fmt.Printf("  a plain copy, with one fsync     %6.2f s %s\n", median(copied), formatList(copied))
	fmt.Printf("  ready / plain copy                x%.1f\n", median(factors))
	return s.check(ctx, s.nonces)
}

// syncResult is one fast sync. ready counts from the start of the process.
type syncResult struct {
	ready, transfer time.Duration
	bytes           int64 // of the state, as of the last status during the transfer
}

// fastSync starts a follower with an empty data directory, and waits until it is ready at the height of the others.
func fastSync(ctx context.Context, s *system) (r syncResult, err error) {
	st, err := s.await(ctx, true)
	if err != nil {
		return r, err
	}
	n := s.Nodes[(st.leader.Index+1)%nodes]
	stopProcess(n.Process())
	if err := os.RemoveAll(n.Data); err != nil {
		return r, err
	}
	began := time.Now()
	if err := n.Start(); err != nil {
		return r, err
	}
	var transferBegan time.Time
	err = launch.Await(ctx, syncTimeout, n.ID+" to be ready", func() (bool, error) {
		own, err := status(ctx, n)
		if own.Sync != nil {
			if transferBegan.IsZero() {
				transferBegan = time.Now()
			}
			r.transfer, r.bytes = time.Since(transferBegan), int64(own.Sync.Bytes)
		}
		if err == nil && uint64(own.Height) >= st.height {
			_, err = n.Get(ctx, "/readyz")
			return true, err
		}
		return false, err
	})
	r.ready = time.Since(began)
	if err == nil && r.bytes == 0 {
		err = errors.New("the node has shown no transfer of a state: use more --accounts")
	}
	if err != nil {
		return r, err
	}
	// The next round begins when the node votes again and has fetched the old blocks.
	return r, launch.Await(ctx, syncTimeout, n.ID+" to have its vote and all blocks", func() (bool, error) {
		own, err := status(ctx, n)
		base, metricErr := n.Metric(ctx, "baton_base_height")
		return own.State == "follower" && base <= 1, errors.Join(err, metricErr)
	})
}

// plainCopy sends bytes from memory over loopback into a file, and returns the time until they are durable.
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
	began := time.Now()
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
	took = time.Since(began)
	return took, errors.Join(err, file.Close(), os.Remove(path))
}
