package reachable

import (
	"context"
	"net"
	"net/http/httptrace"
	"os"
	"time"
)

// DialFunc opens a connection, like [net.Dialer.DialContext].
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Dial opens a connection within a limit, which does not count the look-up of a host name.
//
// A short limit finds a dead machine soon. But the resolver asks the second name server only after 5 s, and each new
// look-up begins with the first one. With a limit that included the look-up, one dead name server would make all names
// unusable. The resolver has its own limits, from resolv.conf.
func Dial(ctx context.Context, dial DialFunc, network, address string, limit time.Duration) (net.Conn, error) {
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
