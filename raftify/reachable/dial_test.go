package reachable

import (
	"context"
	"errors"
	"net"
	"net/http/httptrace"
	"testing"
	"testing/synctest"
	"time"
)

// The limit applies to the connect alone. TestDeadNameServer in cmd/cli shows that with the real resolver.
func TestDialLimit(t *testing.T) {
	const limit = 2 * time.Second
	for _, lookup := range []time.Duration{0, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			silent := func(ctx context.Context, _, _ string) (net.Conn, error) {
				if hooks := httptrace.ContextClientTrace(ctx); lookup > 0 {
					hooks.DNSStart(httptrace.DNSStartInfo{})
					<-time.After(lookup)
					hooks.DNSDone(httptrace.DNSDoneInfo{})
				}
				<-ctx.Done()
				return nil, ctx.Err()
			}
			begun := time.Now()
			_, err := Dial(t.Context(), silent, "tcp", "node2:7001", limit)
			failure, ok := errors.AsType[*net.OpError](err)
			if took := time.Since(begun); !ok || !failure.Timeout() || took != lookup+limit {
				t.Errorf("with a look-up of %v: %v after %v", lookup, err, took)
			}
		})
	}
}
