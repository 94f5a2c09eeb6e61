package statemachine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

var (
	// ErrQuery is returned by [Executor.Query] when the App returns an error. The error message is meant for the
	// client.
	ErrQuery = errors.New("the application rejected the query")
	// ErrQueryTooLarge is returned by [Executor.Query] for a query that reads or returns too much.
	ErrQueryTooLarge = fmt.Errorf("the query exceeds the limit of %d state accesses or %d MiB of results: "+
		"request a smaller range", maxQueryReads, maxQueryResultBytes>>20)
)

// QueryPanicError is returned by [Executor.Query] when the App panics.
type QueryPanicError struct {
	Text  string
	Stack []byte
}

// Error returns the panic message.
func (e *QueryPanicError) Error() string { return "the application panicked in a query: " + e.Text }

const (
	// maxQueryReads is the maximum number of state accesses per query.
	maxQueryReads = 1_000_000
	// maxQueryResultBytes is the maximum size of a query's JSON response.
	maxQueryResultBytes = 8 << 20
)

// Query runs a query on the App version given by [State.AppVersion], and returns the JSON response. It can return
// [chain.ErrNoQuery], [ErrQuery], [chain.ErrQueryArgs], [ErrQueryTooLarge], a [*QueryPanicError], a context error or a
// storage error.
//
// Canceling ctx stops the query at its next state access, before that access reads from the store. An App that never
// accesses the state cannot be stopped, so a caller that must not block should run Query on a separate goroutine.
func (e *Executor) Query(ctx context.Context, s *State, path string, args url.Values) (json.RawMessage, error) {
	result, _, err := e.query(ctx, s, path, args)
	return result, err
}

func (e *Executor) query(
	ctx context.Context, s *State, path string, args url.Values,
) (result json.RawMessage, accesses int, err error) {
	code := e.codeFor(s.AppVersion())
	if code == nil {
		return nil, 0, fmt.Errorf("%w: %q", ErrNoCode, s.AppVersion())
	}
	view := s.view(code.app.Name)
	err = view.read(ctx, maxQueryReads, func(r chain.Reader) error {
		v, err := internals.Query(code.app.Queries, r, path, args)
		if errors.Is(err, chain.ErrQueryArgs) {
			return err
		}
		if err = cmp.Or(view.overlay.fatal, err); err != nil {
			return fmt.Errorf("%w: %w", ErrQuery, err)
		}
		if result, err = codec.CompactJSON(v); err != nil {
			return fmt.Errorf("%w: the result cannot be encoded as JSON: %w", ErrQuery, err)
		}
		return nil
	})
	switch {
	case errors.Is(err, chain.ErrNoQuery):
		return nil, 0, chain.ErrNoQuery
	case err != nil:
		return nil, 0, err
	case len(result) > maxQueryResultBytes:
		return nil, 0, ErrQueryTooLarge
	}
	return result, view.overlay.accesses, nil
}

// Read calls fn with a Reader for the named App's state. fn runs on a separate goroutine, with the same access limit
// as a query. Canceling ctx stops fn at its next state access. Read returns the error from fn, [ErrQueryTooLarge], a
// [*QueryPanicError], a context error or a storage error.
func (s *State) Read(ctx context.Context, app string, fn func(r chain.Reader) error) error {
	return s.view(app).read(ctx, maxQueryReads, fn)
}

// read implements [State.Read] on a fresh read-only callContext, allowing at most limit state accesses.
func (c *callContext) read(ctx context.Context, limit int, fn func(r chain.Reader) error) error {
	o := c.overlay
	o.accessEnd = limit
	o.ctx = ctx
	err := errAppExited
	done := make(chan struct{})
	go func() { // the App, or the access limit, may exit this goroutine with runtime.Goexit
		ended := false
		defer func() {
			if ended || !o.inContextCall { // otherwise baton itself is panicking, and the caller must not continue
				close(done)
			}
		}()
		err = recoverPanic(o, func() error { return fn(c.reader()) })
		ended = true
	}()
	<-done
	p, panicked := errors.AsType[*panicError](err)
	switch {
	case o.err != nil:
		return o.err
	case ctx.Err() != nil:
		return fmt.Errorf("application query: %w", ctx.Err())
	case o.exhausted != nil:
		return ErrQueryTooLarge
	case panicked:
		return &QueryPanicError{Text: p.text, Stack: p.stack}
	}
	return err
}
