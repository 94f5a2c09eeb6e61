package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// target is the state of one node during a call.
type target struct {
	index   int
	tries   int
	busy    bool
	readyAt time.Time // not used again before
}

// result is the result of one attempt.
type result[T any] struct {
	target *target
	value  T
	err    error
}

// call is a request that is sent to one or more nodes until an answer is final. Only the goroutine of anyNode uses it.
type call[T any] struct {
	client  *Client
	reads   bool // the request only reads
	targets []*target
	results chan result[T] // buffered for all targets, so that attempts never block
	busy    int

	// hedgeAt is when the next node is used although others are still busy.
	hedgeAt time.Time
	// maybeProposed is true once a node may have accepted the transaction.
	maybeProposed bool
	last          error
}

// anyNode runs attempt for one node after the other until an answer is final or ctx ends. If a node does not answer for
// a while, the next node is used at the same time. The error at the end of ctx is [ErrUnavailable] or, unless the
// request only reads, [ErrUnknownOutcome]. attempt must be safe to repeat and to run concurrently.
func anyNode[T any](
	ctx context.Context, c *Client, reads bool, attempt func(ctx context.Context, base string) (T, error),
) (T, error) {
	running, cancel := context.WithCancel(ctx)
	defer cancel() // cancels the remaining attempts

	r := &call[T]{client: c, reads: reads, results: make(chan result[T], len(c.urls))}
	first := int(c.next.Load() % uint64(len(c.urls)))
	for i := range c.urls {
		r.targets = append(r.targets, &target{index: (first + i) % len(c.urls)})
	}
	for ctx.Err() == nil {
		next, wait := r.nextTarget()
		if next != nil && wait <= 0 {
			r.start(running, next, attempt)
			continue
		}
		var wake <-chan time.Time // nil if all nodes are busy: wait for a result
		if next != nil {
			wake = time.After(wait)
		}
		select {
		case <-wake:
		case <-ctx.Done():
		case got := <-r.results:
			if r.onResult(got) {
				return got.value, r.finalError(got.err)
			}
		}
	}
	// The attempts end with ctx. One of them may still have a final answer.
	for r.busy > 0 {
		if got := <-r.results; r.onResult(got) {
			return got.value, r.finalError(got.err)
		}
	}
	var zero T
	return zero, timeoutError(ctx.Err(), r.maybeProposed, r.last)
}

// nextTarget returns the idle node that is used next and the time until then, or nil if all are busy. The order of
// targets decides between equal ones.
func (c *call[T]) nextTarget() (*target, time.Duration) {
	var best *target
	for _, t := range c.targets {
		if !t.busy && (best == nil || t.readyAt.Before(best.readyAt)) {
			best = t
		}
	}
	if best == nil {
		return nil, 0
	}
	at := best.readyAt
	if c.busy > 0 && at.Before(c.hedgeAt) {
		at = c.hedgeAt // give the busy node time to answer
	}
	return best, time.Until(at)
}

// start starts an attempt on t.
func (c *call[T]) start(ctx context.Context, t *target, attempt func(context.Context, string) (T, error)) {
	t.busy = true
	t.tries++
	c.busy++
	c.hedgeAt = time.Now().Add(c.client.opts.Hedge)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, c.client.opts.AttemptTimeout)
		defer cancel()
		value, err := attempt(ctx, c.client.urls[t.index])
		c.results <- result[T]{t, value, err}
	}()
}

// onResult processes the result of an attempt and reports whether it is final.
func (c *call[T]) onResult(got result[T]) bool {
	t := got.target
	t.busy = false
	c.busy--
	switch classify(got.err) {
	case final:
		c.client.next.Store(uint64(t.index))
		return true
	case unknown:
		c.maybeProposed = !c.reads
	case notProposed:
	}
	c.last = fmt.Errorf("%s: %w", c.client.urls[t.index], got.err)
	t.readyAt = time.Now().Add(c.client.backoff(t.tries-1, got.err))
	c.hedgeAt = time.Now() // after a failure there is no reason to wait
	return false
}

func (c *call[T]) finalError(err error) error {
	return markEarlierAttempt(err, c.maybeProposed || c.busy > 0)
}

// markEarlierAttempt joins ErrEarlierAttempt to a rejection that depends on the state or on the node's program, if
// another node may still have the transaction. A transaction that is malformed for one version of the application may
// be valid for the next version. A refusal of the token says nothing about the other attempt, whose outcome stays
// unknown.
func markEarlierAttempt(err error, elsewhere bool) error {
	if !elsewhere {
		return err
	}
	if RefusesToken(err) && !errors.Is(err, ErrUnknownOutcome) {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	if IsCode(err, api.CodeRejected) || IsCode(err, api.CodeBadNonce) || IsCode(err, api.CodeMalformed) ||
		IsCode(err, api.CodeBadSignature) || // the keys of an account can change
		IsCode(err, api.CodeWrongChain) { // one of the addresses may belong to another cluster
		return fmt.Errorf("%w; %w", err, ErrEarlierAttempt)
	}
	return err
}

// timeoutError returns the error for a request that had no final answer when ctx ended. last is the error of the last
// attempt, if there was one.
func timeoutError(ctxErr error, maybeProposed bool, last error) error {
	kind := ErrUnavailable
	if maybeProposed {
		kind = ErrUnknownOutcome
	}
	if last == nil {
		return fmt.Errorf("%w: %w", kind, ctxErr)
	}
	return fmt.Errorf("%w: %w; last: %w", kind, ctxErr, last)
}
