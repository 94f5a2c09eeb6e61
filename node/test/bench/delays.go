package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/test/bench/internal/delay"
)

// delays simulate a slower disk and a real network. They apply to every system, below its system calls.
type delays struct {
	// Fsync is added to each fsync and fdatasync of a node.
	Fsync time.Duration `json:"fsync_ns"`
	// RoundTrip is added to each round trip between two nodes. Clients reach the nodes without a delay.
	RoundTrip time.Duration `json:"round_trip_ns"`
}

func (d delays) enabled() bool { return d.Fsync > 0 || d.RoundTrip > 0 }

// startDelays prepares the delays. It may execute this program again, so call it before [testbed.open].
func (t *testbed) startDelays(ctx context.Context) (err error) {
	if t.delays.enabled() && os.Geteuid() != 0 {
		return errors.New("--slow-fsync and --rtt require root, because precise delays need real-time priority")
	}
	if t.delays.RoundTrip > 0 {
		if t.network, err = newNetwork(ctx); err != nil {
			return err
		}
		if t.network.router, err = delay.NewRouter(t.delays.RoundTrip); err != nil {
			return err
		}
	}
	if t.delays.Fsync > 0 {
		t.slowDisk, err = delay.NewLine(t.delays.Fsync)
	}
	return err
}

// measure calls f, and returns the mean delays that were added for s in the meantime. It fails if s bypassed a delay,
// for example by writing with O_SYNC instead of calling fsync.
func (d delays) measure(s *system, f func() error) (delays, error) {
	if !d.enabled() {
		return delays{}, f()
	}
	s.fsyncs.Meter.Reset()
	s.packets.Reset()
	err := delay.WithPriority(f)
	got := delays{Fsync: s.fsyncs.Meter.Reset(), RoundTrip: 2 * s.packets.Reset()}
	if err == nil && (got.Fsync < d.Fsync || got.RoundTrip < d.RoundTrip) {
		err = fmt.Errorf("%s: the delays were %+v, want %+v", s.name, got, d)
	}
	return got, err
}

// latencies are the median times that a process observes in a node's place, in milliseconds. They include the real disk
// and the time to wake up threads.
type latencies struct {
	FsyncMs     float64 `json:"fsync_ms"`
	RoundTripMs float64 `json:"round_trip_ms"`
}

// probe measures the latencies with a process that is started in the same way as the first node of s.
func (d delays) probe(ctx context.Context, s *system) (l latencies, err error) {
	self, err := os.Executable()
	if err != nil {
		return l, err
	}
	command := []string{self, "probe", s.Nodes[0].Dir, s.addrs()[1]}
	if s.hosts != nil {
		command = onHost(s.hosts[0], command)
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	if host := s.Nodes[0].Host; host != nil {
		err = host.Start(cmd)
	} else {
		err = cmd.Start()
	}
	if err == nil {
		_, err = d.measure(s, cmd.Wait)
	}
	if err != nil {
		return l, fmt.Errorf("probe the delays: %w", err)
	}
	err = json.Unmarshal(out.Bytes(), &l)
	return l, err
}

// runProbe is the child process of [delays.probe].
func runProbe(args []string) error {
	if len(args) != 2 {
		return errors.New("probe: want a directory and another node's address")
	}
	other, err := netip.ParseAddrPort(args[1])
	if err != nil {
		return err
	}
	var l latencies
	if l.FsyncMs, err = fsyncTime(args[0]); err != nil {
		return err
	}
	if l.RoundTripMs, err = roundTripTime(other.Addr()); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(l)
}

// roundTripTime returns the median time, in milliseconds, until host refuses a connection. As with ping, the response
// comes from the kernel.
func roundTripTime(host netip.Addr) (float64, error) {
	const closedPort = 1
	var took []float64
	for range 200 {
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err != nil {
			return 0, err
		}
		startedAt := time.Now()
		err = syscall.Connect(fd, &syscall.SockaddrInet4{Addr: host.As4(), Port: closedPort})
		took = append(took, ms(time.Since(startedAt)))
		_ = syscall.Close(fd)
		if err != nil && !errors.Is(err, syscall.ECONNREFUSED) {
			return 0, fmt.Errorf("connect to %v: %w", host, err)
		}
	}
	return median(took), nil
}
