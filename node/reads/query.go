package reads

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
)

// Query returns the application's answer to a query from a final state. Unless local is set, that state includes
// everything that was final before the call. The application cannot delay the node: Query returns when ctx ends.
func (r *Reader) Query(ctx context.Context, path string, args url.Values, local bool) ([]byte, error) {
	st, err := r.readable(ctx, local)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.running, cancel)() //nolint:contextcheck // a query also ends with the node
	select {
	case r.querySlots <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other queries: %w", ctx.Err())
	}
	var answer []byte
	done := make(chan error, 1)
	go func() {
		defer func() { <-r.querySlots }()
		text, err := r.cfg.Executor.Query(ctx, st, path, args)
		answer = text
		done <- err
	}()
	select {
	case err := <-done:
		return answer, r.queryError(st, path, err)
	case <-ctx.Done():
		r.cfg.Logger.Warn().Str("path", path).
			Msg("a query of the application took too long: it ends when it next reads the state")
		return nil, ctx.Err()
	}
}

// queryEnd is how long EndQueries waits.
const queryEnd = time.Second

// EndQueries ends all queries of the application, and later ones at once. After it the store may be closed: a query
// that is still running does not read the state, and ends when it tries to.
func (r *Reader) EndQueries() {
	r.endQueries()
	late := time.After(queryEnd)
	for range cap(r.querySlots) {
		select {
		case r.querySlots <- struct{}{}:
		case <-late:
			r.cfg.Logger.Error().Msg("a query of the application does not end: it neither returns nor reads the state")
			return
		}
	}
}

// queryError returns the answer to a client for an error of a query, nil for nil.
func (r *Reader) queryError(st *chain.State, path string, err error) error {
	if p, ok := errors.AsType[*chain.QueryPanicError](err); ok {
		r.cfg.Logger.Error().Str("path", path).Str("panic", p.Text).Bytes("stack", p.Stack).
			Msg("the application panicked in a query")
		return &api.Error{
			Status: http.StatusInternalServerError, Code: wire.CodeInternal,
			Message: "the application failed; see the node's log",
		}
	}
	switch {
	case errors.Is(err, chain.ErrNoQuery):
		return api.NotFound(fmt.Sprintf("the application has nothing at %q", path))
	case errors.Is(err, chain.ErrQuery), errors.Is(err, chain.ErrQueryTooLarge):
		return api.Rejected(err.Error())
	}
	return r.ClientError(st, err)
}
