package fairshare

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// ErrGaveWay is the cause of a request's cancelled context when a client that holds less needed its slot.
var ErrGaveWay = errors.New("the request gave way to another client")

// Request is an HTTP request that may have to give way. Then its context ends with [ErrGaveWay] and its writes fail.
// One request may hold slots in several pools.
type Request struct {
	*http.Request
	// Client is the holder of the request's slots.
	Client Client

	cancel  context.CancelCauseFunc
	control *http.ResponseController
	gaveWay atomic.Bool
}

// NewRequest wraps a request of a client. Its context has the client, see [ClientFrom]. Call End after the answer.
func NewRequest(w http.ResponseWriter, r *http.Request, client Client) *Request {
	ctx, cancel := context.WithCancelCause(WithClient(r.Context(), client))
	return &Request{Request: r.WithContext(ctx), Client: client, cancel: cancel, control: http.NewResponseController(w)}
}

// Hold takes a slot of size units, or returns nil if there is no room. Release the slot before the handler returns.
func (r *Request) Hold(p *Pool, size int64) *Slot { return p.Take(r.Client, size, r.giveWay) }

// giveWay leaves the read deadline alone, because net/http treats an expired one as a lost connection.
func (r *Request) giveWay() {
	r.gaveWay.Store(true)
	r.cancel(ErrGaveWay)
	_ = r.control.SetWriteDeadline(time.Unix(1, 0))
}

// GaveWay reports whether the request had to give way.
func (r *Request) GaveWay() bool { return r.gaveWay.Load() }

// End releases the request's context.
func (r *Request) End() { r.cancel(nil) }
