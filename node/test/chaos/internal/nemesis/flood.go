package nemesis

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// The size of a flood, for each of its targets.
const (
	idleConnections     = 1000
	handshakesPerSecond = 200
	// redialInterval is how often the stranger replaces an idle connection that the node has closed. Without a pause,
	// the stranger would use up the CPU time that it shares with the nodes.
	redialInterval = 5 * time.Second
)

// flood is a stranger on the clients' host who opens connections to peer ports, but has no key. A real stranger
// would not take CPU time away from the nodes, so the flood pauses while this machine is overloaded.
type flood struct {
	cancel  context.CancelFunc
	workers sync.WaitGroup
	stalls  *stallDetector

	idle       atomic.Int64 // idle connections opened
	handshakes atomic.Int64 // handshakes started
	responses  atomic.Int64 // handshakes in which the node presented its certificate
}

func startFlood(ctx context.Context, stalls *stallDetector, targets ...netip.AddrPort) *flood {
	f := &flood{stalls: stalls}
	ctx, f.cancel = context.WithCancel(ctx)
	for _, target := range targets {
		for i := range idleConnections {
			f.workers.Go(func() {
				wait(ctx, redialInterval*time.Duration(i)/idleConnections)
				f.holdIdle(ctx, target)
			})
		}
		f.workers.Go(func() { f.startHandshakes(ctx, target) })
	}
	return f
}

// stop closes all connections. It returns an error if the flood has missed its targets.
func (f *flood) stop() error {
	f.cancel()
	f.workers.Wait()
	if f.idle.Load() == 0 || f.responses.Load() == 0 {
		return errors.New("the flood did not reach a peer port")
	}
	return nil
}

// holdIdle keeps one connection open without sending anything.
func (f *flood) holdIdle(ctx context.Context, target netip.AddrPort) {
	for ctx.Err() == nil {
		next := time.Now().Add(redialInterval)
		f.withConn(ctx, target, func(conn net.Conn) {
			f.idle.Add(1)
			_, _ = io.ReadAll(conn)
		})
		wait(ctx, time.Until(next))
	}
}

// startHandshakes starts TLS handshakes at a fixed rate, and leaves it to the node to close the connections. It replays
// recorded messages, which costs the node a key exchange and a signature each, and the stranger almost nothing.
func (f *flood) startHandshakes(ctx context.Context, target netip.AddrPort) {
	const handshakeRecord = 22 // the first byte of a ServerHello, as opposed to an alert
	hellos := [][]byte{recordClientHello(ctx, "raftify/1"), recordClientHello(ctx, "raftify-exit/1")}
	for i, next := 0, time.Now(); ctx.Err() == nil; i++ {
		f.workers.Go(func() {
			f.withConn(ctx, target, func(conn net.Conn) {
				f.handshakes.Add(1)
				_, _ = conn.Write(hellos[i%len(hellos)])
				if response, _ := io.ReadAll(conn); len(response) > 0 && response[0] == handshakeRecord {
					f.responses.Add(1)
				}
			})
		})
		next = next.Add(time.Second / handshakesPerSecond)
		wait(ctx, time.Until(next))
	}
}

// recordClientHello returns the first message of a TLS handshake for an ALPN protocol.
func recordClientHello(ctx context.Context, protocol string) []byte {
	client, server := net.Pipe()
	defer server.Close()
	go func() {
		defer client.Close()
		_ = tls.Client(client, &tls.Config{
			MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, InsecureSkipVerify: true,
			CurvePreferences: []tls.CurveID{tls.X25519},
		}).HandshakeContext(ctx)
	}()
	hello := make([]byte, 4096)
	n, _ := server.Read(hello) // on error, no node responds, which [flood.stop] reports
	return hello[:n]
}

// withConn calls use with a new connection, which it closes when use returns or ctx is done. It does nothing if the
// flood is paused or the target is unreachable.
func (f *flood) withConn(ctx context.Context, target netip.AddrPort, use func(net.Conn)) {
	if f.stalls.stalledSince(time.Now().Add(-time.Second)) {
		return
	}
	conn, err := (&net.Dialer{Timeout: redialInterval}).DialContext(ctx, "tcp", target.String())
	if err != nil {
		return
	}
	_ = conn.(*net.TCPConn).SetLinger(0) // connections in TIME_WAIT would use up the stranger's ports
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	use(conn)
	_ = conn.Close()
}
