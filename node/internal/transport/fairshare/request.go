package fairshare

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// ErrEvicted is the cancellation cause of a request that was evicted to make room for a client with a smaller share.
var ErrEvicted = errors.New("request was evicted to make room for another client")

// Request is an HTTP request that can be evicted from a [Pool]. On eviction, its context is cancelled with
// [ErrEvicted] and writes to its response fail. A request may hold slots in several pools.
type Request struct {
	*http.Request
	// Client is the holder of the request's slots.
	Client Client

	cancel  context.CancelCauseFunc
	control *http.ResponseController
	evicted atomic.Bool
}

// NewRequest wraps an HTTP request from the given client, and stores the client in its context (see
// [ClientFromContext]). Call End once the response has been sent.
func NewRequest(w http.ResponseWriter, r *http.Request, client Client) *Request {
	ctx, cancel := context.WithCancelCause(WithClient(r.Context(), client))
	return &Request{Request: r.WithContext(ctx), Client: client, cancel: cancel, control: http.NewResponseController(w)}
}

// Hold takes a slot of size units, or returns nil if there is no room. Release the slot before the handler returns.
func (r *Request) Hold(p *Pool, size int64) *Slot { return p.Acquire(r.Client, size, r.evict) }

// evict aborts an evicted request by cancelling its context and expiring its write deadline. It does not touch the
// read deadline, because net/http treats an expired read deadline as a lost connection.
func (r *Request) evict() {
	r.evicted.Store(true)
	r.cancel(ErrEvicted)
	_ = r.control.SetWriteDeadline(time.Unix(1, 0))
}

// Evicted reports whether the request was evicted.
func (r *Request) Evicted() bool { return r.evicted.Load() }

// End releases the request's context.
func (r *Request) End() { r.cancel(nil) }
