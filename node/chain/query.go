package chain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"github.com/baton-ha/baton/node/internal/codec"
)

// Querier is implemented by an App that answers questions of clients about its state. Every node serves GET
// /v1/app/PATH. [Queries] implements it with typed functions.
type Querier interface {
	// Query returns the answer, which is sent as JSON. path has no slash at its beginning, and args are the parameters
	// of the URL without those of the API itself, such as consistency. Query is called concurrently, each time with its
	// own Reader. For an unknown path it returns [ErrNoQuery]. The client receives the text of any other error, too.
	//
	// A query may access the state 1,000,000 times, and its answer may have 8 MiB. Beyond that the client gets 422. It
	// ends after 10 s, with 503. Answer long lists in pages, see [Map.Page].
	Query(r Reader, path string, args url.Values) (answer any, err error)
}

var (
	// ErrNoQuery is returned by a [Querier] when it has nothing under the path, and by [Executor.Query] when the App is
	// no Querier.
	ErrNoQuery = errors.New("the application has nothing at this path")
	// ErrQuery is returned by [Executor.Query] for an error of the App. Its text is for the client.
	ErrQuery = errors.New("the application refuses the query")
	// ErrQueryTooLarge is returned by [Executor.Query] for a query that reads or returns too much.
	ErrQueryTooLarge = errors.New("the query reads or returns too much: ask for less at a time")
)

// QueryPanicError is returned by [Executor.Query] when the App panics.
type QueryPanicError struct {
	Text  string
	Stack []byte
}

// Error returns the panic's text.
func (e *QueryPanicError) Error() string { return "the application panicked in a query: " + e.Text }

const (
	// maxQueryReads bounds the entries that a query reads.
	maxQueryReads = 1_000_000
	// maxAnswerBytes bounds the JSON of an answer.
	maxAnswerBytes = 8 << 20
)

// Query asks the App of [State.AppVersion], and returns the JSON of its answer. It returns [ErrNoQuery], [ErrQuery],
// [ErrQueryArgs], [ErrQueryTooLarge], a [*QueryPanicError], an error of ctx, or one of the node store.
//
// When ctx ends, Query ends with the next access to the state, which does not read the node store any more. An App that
// makes none is not stopped, so callers that cannot wait call Query on a goroutine of its own.
func (e *Executor) Query(ctx context.Context, s *State, path string, args url.Values) (json.RawMessage, error) {
	answer, _, err := e.query(ctx, s, path, args)
	return answer, err
}

func (e *Executor) query(
	ctx context.Context, s *State, path string, args url.Values,
) (answer json.RawMessage, accesses int, err error) {
	code := e.codeFor(s.AppVersion())
	if code == nil {
		return nil, 0, fmt.Errorf("%w: %q", ErrNoCode, s.AppVersion())
	}
	q, ok := code.app.(Querier)
	if !ok {
		return nil, 0, ErrNoQuery
	}
	view := s.view(code.app.Name())
	err = view.read(ctx, maxQueryReads, func(r Reader) error {
		v, err := q.Query(r, path, args)
		if errors.Is(err, ErrQueryArgs) {
			return err
		}
		if err = cmp.Or(view.overlay.fatal, err); err != nil {
			return fmt.Errorf("%w: %w", ErrQuery, err)
		}
		if answer, err = codec.CompactJSON(v); err != nil {
			return fmt.Errorf("%w: its answer has no JSON: %w", ErrQuery, err)
		}
		return nil
	})
	switch {
	case errors.Is(err, ErrNoQuery):
		return nil, 0, ErrNoQuery
	case err != nil:
		return nil, 0, err
	case len(answer) > maxAnswerBytes:
		return nil, 0, ErrQueryTooLarge
	}
	return answer, view.overlay.accesses, nil
}

// Read calls fn with a reader of an App's state, on a goroutine of its own and with the limit of a query. When ctx
// ends, fn ends with its next access to the state. Read returns the error of fn, [ErrQueryTooLarge], a
// [*QueryPanicError], an error of ctx, or one of the node store.
func (s *State) Read(ctx context.Context, app string, fn func(r Reader) error) error {
	return s.view(app).read(ctx, maxQueryReads, fn)
}

// read is [State.Read] for a new view, with a limit of accesses.
func (c *Context) read(ctx context.Context, limit int, fn func(r Reader) error) error {
	o := c.overlay
	o.accessEnd = limit
	o.ctx = ctx
	err := errAppExited
	done := make(chan struct{})
	go func() { // the App may end its goroutine, and access does
		ended := false
		defer func() {
			if ended || !o.inContextCall { // otherwise a panic that is not the App's ends the process
				close(done)
			}
		}()
		err = protect(o, func() error { return fn(readOnly{c}) })
		ended = true
	}()
	<-done
	p, panicked := errors.AsType[*panicError](err)
	switch {
	case o.err != nil:
		return o.err
	case ctx.Err() != nil:
		return fmt.Errorf("query of the application: %w", ctx.Err())
	case o.exhausted != nil:
		return ErrQueryTooLarge
	case panicked:
		return &QueryPanicError{Text: p.text, Stack: p.stack}
	}
	return err
}
