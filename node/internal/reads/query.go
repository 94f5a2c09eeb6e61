package reads

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/execution"
)

// QueryAt returns the application's answer to a query from a final state, and the height of that state. With a zero at,
// the state includes everything that was final before the call. The application cannot delay the node: QueryAt returns
// when ctx ends.
func (r *Reader) QueryAt(
	ctx context.Context, path string, args url.Values, at api.ReadAt,
) ([]byte, block.Height, error) {
	st, err := r.stateAt(ctx, at)
	if err != nil {
		return nil, 0, err
	}
	answer, err := runApp(ctx, r, r.querySlots, path, func(ctx context.Context) ([]byte, error) {
		return r.cfg.Executor.Query(ctx, st, path, args)
	})
	return answer, st.Height(), r.queryError(st, path, err)
}

func (r *Reader) stateAt(ctx context.Context, at api.ReadAt) (*chain.State, error) {
	if at.Height == nil {
		return r.readable(ctx, at.Local)
	}
	ctx, cancel := context.WithTimeout(ctx, readWait)
	defer cancel()
	st, err := r.cfg.Final.StateAt(ctx, *at.Height)
	if errors.Is(err, execution.ErrStateGone) {
		return nil, api.Gone(err.Error())
	}
	if err != nil {
		return nil, api.Unavailable(fmt.Sprintf("block %d is not final on this node yet", *at.Height))
	}
	return st, nil
}

// runApp runs code of the application for a client, on a goroutine of its own and in one of the slots. It returns when
// ctx ends, even if run does not. path is for the log.
func runApp[T any](
	ctx context.Context, r *Reader, slots chan struct{}, path string, run func(context.Context) (T, error),
) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.running, cancel)() //nolint:contextcheck // a query also ends with the node
	var answer, none T
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return none, fmt.Errorf("wait for other queries: %w", ctx.Err())
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-slots }()
		var err error
		answer, err = run(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return answer, err
	case <-ctx.Done():
		r.cfg.Logger.Warn().Str("path", path).
			Msg("a query of the application took too long: it ends when it next reads the state")
		return none, ctx.Err()
	}
}

// queryEnd is how long EndQueries waits.
const queryEnd = time.Second

// EndQueries ends all queries, dry runs and replays, and later ones at once. After it the store may be
// closed: a query that is still running does not read the state, and ends when it tries to.
func (r *Reader) EndQueries() {
	r.endQueries()
	late := time.After(queryEnd)
	queries := slices.Repeat([]chan struct{}{r.querySlots}, cap(r.querySlots))
	for _, slots := range append(queries, r.replaySlot, r.dryRunSlot) {
		select {
		case slots <- struct{}{}:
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
			Status: http.StatusInternalServerError, Code: api.CodeInternal,
			Message: "the application failed; see the node's log",
		}
	}
	switch {
	case errors.Is(err, chain.ErrNoQuery):
		return api.NotFound(fmt.Sprintf("the application has nothing at %q", path))
	case errors.Is(err, chain.ErrQueryArgs):
		return api.Malformed(err.Error())
	case errors.Is(err, chain.ErrQuery), errors.Is(err, chain.ErrQueryTooLarge):
		return api.Rejected(err.Error())
	}
	return r.ClientError(st, err)
}
