//go:build linux

package testnet

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// electionPort is where the signers of other machines reach a signer, and signerPort is where it listens.
	electionPort, signerPort = 7000, 7001
	// uplinkPort is the first port at which the node of a machine reaches the other nodes. Each of them has its own.
	uplinkPort = 26700
)

// network forwards everything that the three machines exchange with each other and with the other validators. It can
// cut a machine off. Then nothing arrives, but all connections stay open, as when a cable is pulled.
type network struct {
	delay time.Duration // in each direction
	jam   atomic.Int64  // a further delay of streams, in nanoseconds

	mu  sync.Mutex
	cut map[string]chan struct{} // by address; closed when the machine is connected again
}

// cutOff separates a machine from all others, until connect is called.
func (w *network) cutOff(ip string) (connect func()) {
	connected := make(chan struct{})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[ip] = connected
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.cut, ip)
		close(connected)
	}
}

// cable returns nil if all addresses are connected, or else a channel that is closed when one is connected again.
func (w *network) cable(ips ...string) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, ip := range ips {
		if c := w.cut[ip]; c != nil {
			return c
		}
	}
	return nil
}

// wait returns when all addresses are connected, or when ctx ends.
func (w *network) wait(ctx context.Context, ips ...string) error {
	for {
		c := w.cable(ips...)
		if c == nil {
			return ctx.Err()
		}
		select {
		case <-c:
		case <-ctx.Done():
		}
	}
}

// gate delays what is written to a connection while one of its ends is cut off.
type gate struct {
	io.Writer
	wait func() error
}

func (g gate) Write(b []byte) (int, error) {
	if err := g.wait(); err != nil {
		return 0, err
	}
	return g.Writer.Write(b)
}

// copy passes a stream on, each piece after the delay, until one side fails.
func (w *network) copy(to io.Writer, from io.ReadCloser) {
	type piece struct {
		data []byte
		due  time.Time
	}
	pieces := make(chan piece, 1024)
	go func() {
		defer close(pieces)
		for b := make([]byte, 32<<10); ; {
			n, err := from.Read(b)
			pieces <- piece{slices.Clone(b[:n]), time.Now().Add(w.delay + time.Duration(w.jam.Load()))}
			if err != nil {
				return
			}
		}
	}()
	for p := range pieces {
		if rest := time.Until(p.due); rest > 0 {
			<-time.After(rest)
		}
		if _, err := to.Write(p.data); err != nil {
			_ = from.Close()
		}
	}
}

// forward forwards the connections to an address. ends are the machines that they connect.
func (w *network) forward(t *testing.T, from, to string, ends ...string) {
	t.Helper()
	serve(t, from, func(ctx context.Context, in net.Conn) {
		wait := func() error { return w.wait(ctx, ends...) }
		if wait() != nil {
			return
		}
		out, err := (&net.Dialer{}).DialContext(ctx, "tcp", to)
		if err != nil {
			return
		}
		defer context.AfterFunc(ctx, func() { _ = out.Close() })()
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			w.copy(gate{in, wait}, out)
			_ = in.Close()
		}()
		w.copy(gate{out, wait}, in)
		_ = out.Close()
		<-answered
	})
}

// forwardElection forwards datagrams to the signer of a machine. Their sender is known by its address. It is not for
// streams, which carry only gossip about which machines are alive, so no stream passes while any machine is cut off.
func (w *network) forwardElection(t *testing.T, ip string, machines []string) {
	t.Helper()
	public, signer := fmt.Sprintf("%s:%d", ip, electionPort), fmt.Sprintf("%s:%d", ip, signerPort)
	w.forward(t, public, signer, machines...)
	socket, err := (&net.ListenConfig{}).ListenPacket(t.Context(), "udp", public)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(t.Context(), func() { _ = socket.Close() })
	udp, to := socket.(*net.UDPConn), netip.MustParseAddrPort(signer)
	go func() {
		b := make([]byte, 64<<10)
		for {
			n, from, err := udp.ReadFromUDPAddrPort(b)
			if err != nil {
				return
			}
			switch packet := slices.Clone(b[:n]); {
			case from == to || w.cable(from.Addr().String(), ip) != nil:
			case w.delay > 0:
				time.AfterFunc(w.delay, func() { _, _ = udp.WriteToUDPAddrPort(packet, to) })
			default:
				_, _ = udp.WriteToUDPAddrPort(packet, to)
			}
		}
	}()
}

// connect returns the persistent peers of the node of a machine, which reaches them through the network.
func (w *network) connect(t *testing.T, ip string, nodes []string) string {
	t.Helper()
	var out []string
	for i, node := range nodes {
		id, addr, _ := strings.Cut(node, "@")
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			t.Fatal(err)
		}
		if host == ip {
			continue
		}
		uplink := fmt.Sprintf("%s:%d", ip, uplinkPort+i)
		w.forward(t, uplink, addr, ip, host)
		out = append(out, id+"@"+uplink)
	}
	return strings.Join(out, ",")
}

// serve calls handle for each connection to an address until the test ends, and closes the connection afterwards.
func serve(t *testing.T, addr string, handle func(context.Context, net.Conn)) {
	t.Helper()
	ctx := t.Context()
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close() //nolint:errcheck // a test
				defer context.AfterFunc(ctx, func() { _ = c.Close() })()
				handle(ctx, c)
			}()
		}
	}()
}
