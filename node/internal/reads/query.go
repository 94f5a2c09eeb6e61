package reads

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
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
	answer, err := runApp(ctx, r, r.querySlots, r.queryName(st, path), func(ctx context.Context) ([]byte, error) {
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

// queryName returns the name under which a query is refused. The path of an App without typed queries may go on with
// arguments, so only its first part counts.
func (r *Reader) queryName(st *chain.State, path string) string {
	first, _, hasMore := strings.Cut(path, "/")
	declared := func(q chain.QueryType) bool { return q.Path == path }
	if hasMore && !slices.ContainsFunc(r.cfg.Executor.Describe(st).Queries, declared) {
		path = first
	}
	return fmt.Sprintf("the query %.64q", path)
}

const (
	// stuckAfter is how long code of the application may go on after its request has ended, until its name is refused.
	// Usually it ends with its next access to the state.
	stuckAfter = 2 * time.Second
	// maxStuck bounds the names that are refused. Further code that does not return keeps its slot.
	maxStuck = 8
)

// refusals has the names of the queries that the node does not run. Safe for concurrent use.
type refusals struct {
	deadly map[[32]byte]string // the supervisor's poison

	mu    sync.Mutex
	stuck map[string]int // by name, the calls that do not return
}

func workID(name string) block.Hash { return sha256.Sum256([]byte("baton/read/" + name)) }

// check returns the API's 503 for a name that is refused.
func (f *refusals) check(name string) error {
	if len(f.deadly) > 0 && f.deadly[workID(name)] != "" {
		return api.Unavailable(fmt.Sprintf("this node refuses %s until it is restarted, because it died in one", name))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stuck[name] > 0 {
		return api.Unavailable(fmt.Sprintf("this node refuses %s, because an earlier one has not returned", name))
	}
	return nil
}

// count adds to the calls of a name that do not return, and returns the number of such names.
func (f *refusals) count(name string, n int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stuck == nil {
		f.stuck = map[string]int{}
	}
	if f.stuck[name] += n; f.stuck[name] == 0 {
		delete(f.stuck, name)
	}
	return len(f.stuck)
}

// Examine implements health.Source.
func (r *Reader) Examine(time.Time) (problems []api.Problem) {
	r.refusals.mu.Lock()
	defer r.refusals.mu.Unlock()
	for name := range r.refusals.stuck {
		problems = append(problems, health.NewProblem(api.ReasonQuery,
			"the application does not return from %s, which this node refuses now", name))
	}
	for id, name := range r.refusals.deadly {
		if id == workID(name) {
			problems = append(problems, health.NewProblem(api.ReasonQuery,
				"this node refuses %s, which has ended its process", name))
		}
	}
	slices.SortFunc(problems, func(a, b api.Problem) int { return strings.Compare(a.Text, b.Text) })
	return problems
}

// runApp runs code of the application for a client, on a goroutine of its own and in one of the slots. It returns when
// ctx ends, even if run does not. Then the slot goes to others, and name is refused until run returns (PROTOCOL A5).
func runApp[T any](
	ctx context.Context, r *Reader, slots *fairshare.Semaphore, name string, run func(context.Context) (T, error),
) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.running, cancel)() //nolint:contextcheck // a query also ends with the node
	var answer, none T
	if err := r.refusals.check(name); err != nil {
		return none, err
	}
	free, err := slots.Take(ctx)
	if err != nil {
		return none, fmt.Errorf("wait for other queries: %w", err)
	}
	if err := r.refusals.check(name); err != nil { // the call before may have been the one
		free()
		return none, err
	}
	end := execution.Supervise(r.cfg.Supervisor, workID(name), name, execution.RankQuery)
	done := make(chan struct{})
	go func() {
		defer close(done)
		answer, err = run(ctx)
	}()
	select {
	case <-done:
		end()
		free()
		return answer, err
	case <-ctx.Done():
		go r.awaitEnd(name, done, free, end)
		return none, ctx.Err()
	}
}

// awaitEnd waits for code of the application whose request has ended. It calls end, and frees the slot.
func (r *Reader) awaitEnd(name string, done <-chan struct{}, free, end func()) {
	select {
	case <-done:
		end()
		free()
		return
	case <-time.After(stuckAfter):
		end()
	}
	defer r.refusals.count(name, -1)
	if r.refusals.count(name, 1) <= maxStuck {
		free()
	} else {
		defer free()
	}
	<-done
}

// queryEnd is how long EndQueries waits.
const queryEnd = time.Second

// EndQueries ends all queries and dry runs, and later ones at once. After it the store may be closed: a query
// that is still running does not read the state, and ends when it tries to.
//
//nolint:contextcheck,nolintlint // the node's context has ended; contextcheck reads this line for the callers
func (r *Reader) EndQueries() {
	r.endQueries()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.running), queryEnd)
	defer cancel()
	if err := errors.Join(r.querySlots.Close(ctx), r.dryRunSlot.Close(ctx)); err != nil {
		r.cfg.Logger.Error().Msg("a query of the application does not end: it neither returns nor reads the state")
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
		e := api.Rejected(err.Error())
		e.AppCode, e.Retryable = chain.RejectionOf(err)
		return e
	}
	return r.ClientError(st, err)
}
