package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/statesync"
)

// fetchSync is the process that fetches a state or a plain copy. It prints its transferStats as JSON.
func fetchSync(ctx context.Context, args []string) error {
	if len(args) != 4 {
		return errors.New("sync-fetch: want a URL, plain or state, a path, and the number of bytes or the height")
	}
	n, err := strconv.ParseUint(args[3], 10, 64)
	if err != nil {
		return err
	}
	var m transferStats
	if args[1] == "plain" {
		begun := time.Now()
		m.Bytes, err = fetchPlain(ctx, args[0], args[2], n)
		m.Seconds = time.Since(begun).Seconds()
	} else {
		m, err = fetchState(ctx, args[0], args[2], block.Height(n))
	}
	if err != nil {
		return err
	}
	m.PeakKiB = peakMemory()
	m.CPU = cpuSeconds()
	return json.NewEncoder(os.Stdout).Encode(m)
}

func fetchPlain(ctx context.Context, url, file string, n uint64) (_ uint64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/plain?bytes=%d", url, n), nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	f, err := os.Create(file)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	got, err := io.Copy(f, resp.Body)
	return uint64(got), errors.Join(err, f.Sync())
}

func fetchState(ctx context.Context, url, dir string, h block.Height) (m transferStats, err error) {
	s, err := blockstore.Open(blockstore.Options{Dir: dir, Logger: zerolog.Nop()})
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if _, hash := s.Tip(); hash.IsZero() {
		if err := enqueue(s, blockstore.Batch{Append: []*block.Block{syncGenesis()}}); err != nil {
			return m, err
		}
	}
	begun := time.Now()
	defer func() { m.Seconds = time.Since(begun).Seconds() }()
	c := statesync.NewClient(statesync.ClientConfig{
		ChainID: syncChain, Genesis: syncGenesis().Hash(),
		Signers: statesync.FixedSigners{First: block.KeyOf(syncKey())},
		Peers:   statesync.FixedPeers{{Name: "server", URL: url}}, Logger: zerolog.New(os.Stderr),
	})
	o, err := c.At(ctx, h)
	if err != nil {
		return m, err
	}
	t, snapshot, err := c.Transfer(ctx, s, o)
	if err != nil {
		return m, err
	}
	defer t.Close()
	p := c.Progress()
	m.Bytes = p.Bytes
	m.Nodes = p.Nodes
	return m, enqueue(s, blockstore.Batch{Install: snapshot})
}

// cpuSeconds returns the CPU time of this process.
func cpuSeconds() float64 {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()).Seconds()
}

// peakMemory returns the peak memory of this process in KiB.
func peakMemory() int {
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			n, err := strconv.Atoi(strings.Fields(rest)[0])
			if err == nil {
				return n
			}
		}
	}
	return 0
}
