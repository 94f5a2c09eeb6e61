package reachable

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

// nextAddressAfter is how long one address of a host name may stay silent before the next one is also tried. It is the
// delay that RFC 8305 recommends.
const nextAddressAfter = 250 * time.Millisecond

// Dial opens a connection within a limit, which does not count the look-up of a host name.
//
// A short limit finds a dead machine soon. But the resolver asks the second name server only after 5 s, and each new
// look-up begins with the first one. With a limit that included the look-up, one dead name server would make all names
// unusable. The resolver has its own limits, from resolv.conf.
//
// If the name has several addresses, the limit applies to each of them. Dial tries the next address after a failure or
// after 250 ms of silence, and returns the first connection that succeeds.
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
	conn, err := dialWithin(byName, dial, network, address, limit)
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
			silence = time.After(nextAddressAfter)
			go func() {
				conn, err := dialWithin(ctx, dial, network, address, limit)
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

func dialWithin(ctx context.Context, dial DialFunc, network, address string, limit time.Duration) (net.Conn, error) {
	limited, cancel := WithTimeout(ctx, limit)
	defer cancel()
	conn, err := dial(limited, network, address)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, &net.OpError{Op: "dial", Net: network + " " + address, Err: os.ErrDeadlineExceeded}
	}
	return conn, err
}

// WithTimeout returns a context that is cancelled after a limit, for one dial or one HTTP request. The limit begins
// again after the look-up of a host name, see [Dial].
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	// Package net calls these hooks in each dial, not only for HTTP.
	hooks := &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { timer.Stop() },
		DNSDone:  func(httptrace.DNSDoneInfo) { timer.Reset(limit) },
	}
	return httptrace.WithClientTrace(ctx, hooks), func() {
		timer.Stop()
		cancel(nil)
	}
}
