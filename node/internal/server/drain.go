package server

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// DrainTimeout is how long a node that is shutting down may take to finish what it has accepted.
	DrainTimeout = 4 * time.Second
	// listenTimeout is how long [Server.Drain] keeps listening at most. It leaves time for the last requests, even if
	// an earlier request never finishes.
	listenTimeout = DrainTimeout - time.Second
	// checkValidity is how long the server keeps accepting connections after a health check has passed. A load
	// balancer that checks more often than this sees a failed check before the listener closes. A node that nobody
	// checks does not wait at all.
	checkValidity = time.Second
	// keepAliveGrace is how long the server keeps idle connections open after its latest response to a POST. The
	// client's next POST may already be on its way, and a client cannot tell whether a POST without a response was
	// executed.
	keepAliveGrace = 100 * time.Millisecond
	// drainPollInterval is how often [Server.Drain] checks whether the requests have finished.
	drainPollInterval = 2 * time.Millisecond
)

// ErrShuttingDown is the reason why a node is not ready once [Server.Drain] has been called.
var ErrShuttingDown = errors.New("this node is shutting down")

// drainState records what [Server.Drain] has to wait for. It is safe for concurrent use.
type drainState struct {
	mu          sync.Mutex
	draining    bool
	noKeepAlive bool      // each connection is closed after its next response
	checkedAt   time.Time // when a health check last passed
	postedAt    time.Time // when a POST last finished
	// A request is early if it starts before the load balancers have had time to react, and late otherwise.
	late                        bool
	earlyRequests, lateRequests int
}

// recordCheck records the result of a health check. If the server is draining, it records nothing and returns false.
func (d *drainState) recordCheck(passed bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if passed && !d.draining {
		d.checkedAt = time.Now()
	}
	return !d.draining
}

// track wraps h, and counts its requests while they are in flight.
func (d *drainState) track(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.mu.Lock()
		count := &d.earlyRequests
		if d.late {
			count = &d.lateRequests
		}
		*count++
		if d.noKeepAlive {
			w.Header().Set("Connection", "close")
		}
		d.mu.Unlock()
		defer d.locked(func() {
			*count--
			if r.Method == http.MethodPost {
				d.postedAt = time.Now()
			}
		})
		h.ServeHTTP(w, r)
	})
}

func (d *drainState) locked(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

// await waits until ctx is done or condition returns true. It calls condition with the lock held.
func (d *drainState) await(ctx context.Context, condition func() bool) {
	for range wait.Ticks(ctx, drainPollInterval, nil) {
		var met bool
		if d.locked(func() { met = condition() }); met {
			return
		}
	}
}

// Draining reports whether [Server.Drain] has been called.
func (s *Server) Draining() (draining bool) {
	s.drain.locked(func() { draining = s.drain.draining })
	return draining
}

// Drain moves clients to other nodes without failing their requests. It fails /readyz at once, keeps serving until the
// load balancers have noticed, and then stops listening. It returns when the requests have finished or ctx is done.
// The caller must still call [Server.Shutdown].
func (s *Server) Drain(ctx context.Context) {
	d := &s.drain
	listening, cancel := context.WithTimeout(ctx, listenTimeout)
	defer cancel()
	d.locked(func() { d.draining = true })
	d.await(listening, func() bool { return time.Since(d.checkedAt) >= checkValidity })

	// A load balancer takes a refused health check for a dead machine, and aborts the requests that it has sent there,
	// so keep listening until they have finished. Do not wait for later requests: their clients ignore /readyz, and
	// only leave when a connection is refused.
	d.locked(func() { d.late = true })
	s.endStreams()
	d.await(listening, func() bool { return d.earlyRequests == 0 })

	// Closing the listener resets any connection that has not been accepted yet, so ask clients to reconnect only
	// afterwards. Their new connections are then refused, which tells them that nothing was sent.
	s.http.StopListening()
	d.locked(func() { d.noKeepAlive = true })
	d.await(ctx, func() bool {
		return d.earlyRequests+d.lateRequests == 0 &&
			(s.conns.Pool.Used() == 0 || time.Since(d.postedAt) >= keepAliveGrace)
	})
}

// endStreams ends all current and future event streams. Their subscribers resume on another node.
func (s *Server) endStreams() { s.closeOnce.Do(func() { close(s.closing) }) }
