package netutil

import (
	"cmp"
	"context"
	"net"
	"net/http/httptrace"
	"os"
	"sync/atomic"
	"time"
)

// DialFunc opens a connection, like [net.Dialer.DialContext].
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// fallbackDelay is how long we wait for one of a host's addresses to respond before we try the next address in
// parallel. It is the delay recommended by RFC 8305 (Happy Eyeballs).
const fallbackDelay = 250 * time.Millisecond

// Dial opens a connection with a timeout, limit, that excludes the time spent on DNS resolution.
//
// A short timeout detects a dead machine quickly. But the system resolver waits 5 s before it tries the second name
// server, and starts with the first name server again on every lookup. If the timeout included resolution, one dead
// name server would make every host name unusable. The resolver applies its own timeouts, from resolv.conf.
//
// If the name resolves to several addresses, the timeout applies to each of them. Dial tries the next address after a
// failure or after 250 ms without a response, and returns the first connection that succeeds.
func Dial(ctx context.Context, dial DialFunc, network, address string, limit time.Duration) (net.Conn, error) {
	// The dial function resolves the name, so that a simulated network can use its own names. Package net would try the
	// addresses strictly in sequence, so we interrupt it as soon as it has found more than one.
	byName, interrupt := context.WithCancel(ctx)
	defer interrupt()
	var several atomic.Pointer[[]net.IPAddr]
	byName = httptrace.WithClientTrace(byName, &httptrace.ClientTrace{DNSDone: func(info httptrace.DNSDoneInfo) {
		if len(info.Addrs) > 1 {
			several.Store(&info.Addrs)
			interrupt()
		}
	}})
	conn, err := dialWithTimeout(byName, dial, network, address, limit)
	ips := several.Load()
	_, port, badAddress := net.SplitHostPort(address)
	if err == nil || ips == nil || badAddress != nil {
		return conn, err
	}
	skip, _ := ctx.Value(rotationKey{}).(uint)
	addresses := make([]string, len(*ips))
	for i := range addresses {
		addresses[i] = net.JoinHostPort((*ips)[(skip+uint(i))%uint(len(*ips))].String(), port)
	}
	return dialAny(ctx, dial, network, addresses, limit)
}

type rotationKey struct{}

// WithRotation returns a context that makes [Dial] start at the n-th address of a host name, counting from 0 and
// wrapping around. A client uses it to move away from a server that accepts connections but cannot serve.
func WithRotation(ctx context.Context, n uint) context.Context {
	return context.WithValue(ctx, rotationKey{}, n)
}

// dialAny returns the first connection to any of the addresses, or the first error if all of them fail.
func dialAny(ctx context.Context, dial DialFunc, network string, addresses []string, limit time.Duration) (net.Conn,
	error,
) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	var firstErr error
	for started, failed := 0, 0; failed < len(addresses); {
		var silence <-chan time.Time
		if started < len(addresses) {
			address := addresses[started]
			started++
			silence = time.After(fallbackDelay)
			go func() {
				conn, err := dialWithTimeout(ctx, dial, network, address, limit)
				select {
				case results <- result{conn, err}:
				case <-returned:
					if err == nil {
						_ = conn.Close() // another address was faster
					}
				}
			}()
		}
		select {
		case <-silence:
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			failed++
			firstErr = cmp.Or(firstErr, r.err)
		}
	}
	return nil, firstErr
}

func dialWithTimeout(
	ctx context.Context, dial DialFunc, network, address string, limit time.Duration,
) (net.Conn, error) {
	limited, cancel := WithTimeout(ctx, limit)
	defer cancel()
	conn, err := dial(limited, network, address)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, &net.OpError{Op: "dial", Net: network + " " + address, Err: os.ErrDeadlineExceeded}
	}
	return conn, err
}

// WithTimeout returns a context for one dial or HTTP request that is cancelled after limit. The timer is stopped
// during DNS resolution and restarts from zero afterwards; see [Dial] for the reason.
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	// Package net calls these hooks for every dial, not only for HTTP requests.
	hooks := &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { timer.Stop() },
		DNSDone:  func(httptrace.DNSDoneInfo) { timer.Reset(limit) },
	}
	return httptrace.WithClientTrace(ctx, hooks), func() {
		timer.Stop()
		cancel(nil)
	}
}
