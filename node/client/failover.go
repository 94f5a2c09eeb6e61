package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/hedge"
)

// leastHedge is the shortest time without an answer after which the next node is asked. The third node is asked after
// three times as long. That is still within an election at the fastest timing, when two nodes are cut off together.
const leastHedge = 40 * time.Millisecond

// kind is a kind of call. Each has its own usual latency: a slow disk delays only writes, and a long list or a search
// takes longer than a payment or a balance.
type kind int

const (
	write       kind = iota // one transaction
	listWrite               // a list of SubmitAll
	stateRead               // of the present state, which every node has
	historyRead             // of blocks, receipts or the index, which some nodes lack
	kinds
)

func (k kind) writes() bool { return k == write || k == listWrite }

// target is the state of one node during a call.
type target struct {
	index   int
	tries   int
	busy    bool
	sentAt  time.Time // of the newest attempt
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
	kind    kind
	targets []*target
	results chan result[T] // buffered for all targets, so that attempts never block
	busy    int

	// hedge is the time that the first node gets for its answer.
	hedge time.Duration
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
	ctx context.Context, c *Client, k kind, attempt func(ctx context.Context, base string) (T, error),
) (T, error) {
	running, cancel := context.WithCancel(ctx)
	defer cancel() // cancels the remaining attempts

	r := newCall[T](c, k)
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
				return r.conclude(got, cancel)
			}
			if last, ok := ctx.Value(lastFailureKey{}).(*lastFailure); ok && ctx.Err() == nil {
				last.set(r.last)
			}
		}
	}
	// The attempts end with ctx. One of them may still have a final answer.
	for r.busy > 0 {
		if got := <-r.results; r.onResult(got) {
			return r.conclude(got, cancel)
		}
	}
	if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		// Otherwise a caller whose deadlines are shorter than the hedge would only ever ask the same silent node.
		first := uint64(r.targets[0].index)
		c.next.CompareAndSwap(first, (first+1)%uint64(len(c.urls)))
	}
	var zero T
	return zero, timeoutError(ctx.Err(), r.maybeProposed, r.last)
}

// newCall returns a call that begins with the node that has answered last. The nodes that had failed before that answer
// therefore come last.
func newCall[T any](c *Client, k kind) *call[T] {
	r := &call[T]{client: c, kind: k, results: make(chan result[T], len(c.urls))}
	r.hedge = orDefault(c.opts.Hedge, c.latencies[k].Delay(leastHedge))
	first := int(c.next.Load())
	for i := range c.urls {
		r.targets = append(r.targets, &target{index: (first + i) % len(c.urls)})
	}
	return r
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
	t.sentAt = time.Now()
	// The more nodes are silent, the likelier it is that the whole cluster is slow. So each one doubles the wait.
	const mostDoublings = 6
	c.hedgeAt = t.sentAt.Add(c.hedge << min(c.busy, mostDoublings))
	c.busy++
	go func() {
		ctx, cancel := context.WithTimeout(ctx, c.client.opts.AttemptTimeout)
		defer cancel()
		rotation := c.client.rotation.Load()
		value, err := attempt(ctx, c.client.urls[t.index])
		c.client.leaveAddress(rotation, err)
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
		return true
	case unknown:
		c.maybeProposed = c.kind.writes()
	case notProposed:
	}
	// The end of the call cuts off its last attempts. An earlier answer, such as no_leader, explains more.
	if _, answered := errors.AsType[*APIError](c.last); !answered || !errors.Is(got.err, context.DeadlineExceeded) {
		c.last = fmt.Errorf("%s: %w", c.client.urls[t.index], got.err)
	}
	t.readyAt = time.Now().Add(c.client.backoff(t.tries-1, got.err))
	c.hedgeAt = time.Now() // after a failure there is no reason to wait
	return false
}

// conclude returns the result of the call, given its first final answer. endAttempts cancels the open attempts.
//
// A refusal waits for the open attempts. Each node judges its own copy of a transaction, so the refusal is certain only
// when the other nodes have refused it too (raftify/PROTOCOL.md, T3). And a node that has pruned its history, or has
// no index, refuses a read that a slower node can serve.
func (c *call[T]) conclude(first result[T], endAttempts func()) (T, error) {
	// A nonce that is too high is refused only after 2 s. That is no measure of the cluster's speed, and any stranger
	// could send such transactions through the one client of a replica.
	if !IsCode(first.err, api.CodeBadNonce) {
		c.client.latencies[c.kind].Observe(first.target.sentAt)
	}
	best := first
	if first.err != nil {
		late := time.AfterFunc(c.patienceAfter(first), endAttempts)
		defer late.Stop()
	}
	for best.err != nil && c.busy > 0 {
		got := <-c.results
		if !c.onResult(got) {
			continue
		}
		// Of two refusals, that of the node which was asked first counts. So the client does not leave that node just
		// because it was slow once.
		if got.err == nil || got.target.sentAt.Before(best.target.sentAt) {
			best = got
		}
	}
	next := best.target.index
	if c.kind.writes() && refusesRequest(best.err) {
		next = (next + 1) % len(c.client.urls) // only another node can tell the outcome
	}
	c.client.next.Store(uint64(next))
	if best.err != nil {
		return best.value, markEarlierAttempt(best.err, c.maybeProposed)
	}
	return best.value, nil
}

// patienceAfter returns how long the open attempts may still take, now that one node has refused.
func (c *call[T]) patienceAfter(refusal result[T]) time.Duration {
	if c.kind == historyRead || RefusesToken(refusal.err) || (c.kind.writes() && refusesRequest(refusal.err)) {
		// Such a refusal may be peculiar to its node, and is quick. The node that has the answer may need much longer.
		return hedge.Longest
	}
	// Each attempt gets as much time as the refusing node has needed, and the hedge on top.
	var laterBy time.Duration
	for _, t := range c.targets {
		if t.busy {
			laterBy = max(laterBy, t.sentAt.Sub(refusal.target.sentAt))
		}
	}
	return laterBy + c.hedge
}

// markEarlierAttempt adds to a refusal what it means if another node may still have the transaction.
func markEarlierAttempt(err error, elsewhere bool) error {
	switch {
	case !elsewhere || errors.Is(err, ErrUnknownOutcome):
		return err
	case rejectsCopy(err):
		return fmt.Errorf("%w; %w", err, ErrEarlierAttempt)
	case refusesRequest(err):
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	default:
		return err
	}
}

// rejectsCopy reports whether err is a rejection that depends on the state or on the node, so that another copy of the
// transaction may succeed.
func rejectsCopy(err error) bool {
	return IsCode(err, api.CodeRejected) || IsCode(err, api.CodeBadNonce) ||
		IsCode(err, api.CodeMalformed) || // it may be valid for the next version of the application
		IsCode(err, api.CodeTooLarge) || // another node may have a higher limit
		IsCode(err, api.CodeBadSignature) || // the keys of an account can change
		IsCode(err, api.CodeWrongChain) // one of the addresses may belong to another cluster
}

// refusesRequest reports whether err is a final answer that a node gave without a look at the transaction, for example
// for the token or the host name. That says nothing about another attempt. A code that this client does not know counts
// as such an answer.
func refusesRequest(err error) bool {
	return err != nil && classify(err) == final && !rejectsCopy(err) && !IsCode(err, api.CodeReceiptGone)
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
