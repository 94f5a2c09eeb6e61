package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// probeInterval is how long a request may run before the watchdog asks for the node's status, and the pause between
	// two such probes.
	probeInterval = 2 * time.Second
	// probeTimeout is how long the node may take to respond to a probe.
	probeTimeout = 15 * time.Second
)

// ErrFrozen is returned when a node holds its admin socket open, but does not respond. The request may still take
// effect if the node resumes.
var ErrFrozen = errors.New("the node does not respond")

// watchdog is an [http.RoundTripper] that cancels requests to a frozen node. A timeout cannot do that, because a
// healthy export or import may take hours, and may be silent while it waits for the other end of a pipe.
type watchdog struct{ next http.RoundTripper }

// RoundTrip watches the node until the response's body is closed.
func (w watchdog) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	go func() {
		for wait.Sleep(ctx, probeInterval) {
			if w.isFrozen(ctx) {
				cancel(fmt.Errorf("%w for %v: check whether its process is suspended, or its disk hangs", ErrFrozen,
					probeTimeout))
			}
		}
	}()
	resp, err := w.next.RoundTrip(req.WithContext(ctx))
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = watchedBody{resp.Body, cancel}
	return resp, nil
}

// isFrozen reports whether a probe times out. Any other failure says nothing about the request in progress: for
// example, the socket's file may have been deleted.
func (w watchdog) isFrozen(ctx context.Context) bool {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, ErrFrozen)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, baseURL+PathStatus, http.NoBody)
	if err != nil {
		return false
	}
	resp, err := w.next.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close() // the response has served its purpose
	}
	return errors.Is(err, ErrFrozen)
}

// watchedBody stops the watchdog when it is closed.
type watchedBody struct {
	io.ReadCloser
	stop context.CancelCauseFunc
}

func (b watchedBody) Close() error {
	defer b.stop(nil)
	return b.ReadCloser.Close()
}
