package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
)

var (
	// ErrQueueFull is returned if a [Queue] already contains its maximum number of calls. The call was not queued. Wait
	// for the result of the oldest call, and then try again.
	ErrQueueFull = errors.New("the queue is full")
	// ErrQueueStopped means that a [Queue] has stopped, because it could no longer keep its calls in order.
	ErrQueueStopped = errors.New("the queue has stopped")

	errNonceTaken = errors.New("another transaction of the account has taken a nonce")
)

// Queue sends the transactions of one account in the order of the calls, without waiting for each result. Create it
// with [Sender.NewQueue]. It is safe for concurrent use.
//
// If the queue is the account's only sender, no call executes before an earlier call, even across retries and a
// failover. A rejected call does not affect the later calls, but the account may pay for a no-op that fills its nonce.
//
// The queue stops for good if its context ends, if another sender takes a nonce, or if the outcome of a call is
// unknown. It then refuses new calls, and fails the calls that it has not sent, with [ErrQueueStopped]. The other calls
// report their true results. Resolve the unknown outcomes before you continue with a new queue.
type Queue struct {
	sender *Sender
	size   int
	ctx    context.Context //nolint:containedctx // bounds the life of all calls

	// batches signs and submits the calls. Its lock also guards stopped.
	batches *sendQueue
	stopped error // why the queue has stopped, or nil
}

// NewQueue returns a queue for the sender's account, which holds up to size calls without a result. It retries for as
// long as ctx lasts, and uses the sender's maximum height and observer. Do not use the sender itself until the queue's
// calls have ended. The queue needs no cleanup. NewQueue panics if size is not positive.
func (s *Sender) NewQueue(ctx context.Context, size int) *Queue {
	if size <= 0 {
		panic(fmt.Sprintf("client: the size of a queue must be positive, not %d", size))
	}
	batches := &sendQueue{client: s.queue.client, key: s.queue.key, ordered: true, lastSigner: s.queue.lastSigner}
	return &Queue{sender: s, size: size, ctx: ctx, batches: batches}
}

// Pending is a call in a [Queue]. It is safe for concurrent use.
type Pending[Result any] struct {
	done   <-chan struct{}
	result func() (Result, error)
}

// Done returns a channel that is closed when the call has ended.
func (p *Pending[Result]) Done() <-chan struct{} { return p.done }

// Wait waits until the call has ended, and returns its result. To give up earlier, cancel the queue's context.
func (p *Pending[Result]) Wait() (Result, error) {
	<-p.done
	return p.result()
}

// Send queues messages as one transaction, and returns immediately. It fails only with [ErrQueueFull] or
// [ErrQueueStopped]. The result is that of [Sender.Send]: unless it is a receipt or an [*UnknownOutcomeError], nothing
// was executed.
func (q *Queue) Send(messages ...json.RawMessage) (*Pending[Receipt], error) {
	c := newSendCall(q.ctx, Draft{Messages: messages, MaxHeight: q.sender.maxHeight}, q.sender.observe)
	if err := q.add(c); err != nil {
		return nil, err
	}
	return &Pending[Receipt]{done: c.done, result: c.sendResult}, nil
}

// SendOnce is like [Queue.Send] with an idempotency key. Its result is that of [Sender.SendOnce], whose errors for
// invalid arguments it returns immediately. A key that stays unsettled is an unknown outcome, even if the queue has not
// sent it.
func (q *Queue) SendOnce(key string, messages ...json.RawMessage) (*Pending[Settlement], error) {
	draft, err := q.sender.keyedDraft(key, messages)
	if err != nil {
		return nil, err
	}
	c := newSendCall(q.ctx, draft, q.sender.observe)
	messages = c.draft.Messages // the call's own copy
	if err := q.add(c); err != nil {
		return nil, err
	}
	return &Pending[Settlement]{done: c.done, result: sync.OnceValues(func() (Settlement, error) {
		return q.sender.sendOnceResult(q.ctx, c, messages)
	})}, nil
}

func (q *Queue) add(c *sendCall) error {
	b := q.batches
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.calls) >= q.size {
		q.dropEndedCalls()
	}
	switch {
	case q.stopped != nil:
		return q.stopped
	case q.ctx.Err() != nil:
		return stoppedError(q.ctx.Err())
	case len(b.calls) >= q.size:
		return ErrQueueFull
	}
	b.calls = append(b.calls, c)
	if !b.running {
		b.running = true
		go q.run()
	}
	return nil
}

// run processes batches until no call is left.
func (q *Queue) run() {
	defer context.AfterFunc(q.ctx, q.interrupt)()
	for calls := q.nextCalls(); len(calls) > 0; calls = q.nextCalls() {
		q.settleBatch(dropEnded(q.batches.sign(calls)))
		q.awaitRefill()
	}
}

// awaitRefill yields for as long as calls keep arriving. A caller usually queues a new call for each result, and a
// batch that started at once would take a whole block for only the first few.
func (q *Queue) awaitRefill() {
	b := q.batches
	for before := -1; ; {
		runtime.Gosched()
		b.mu.Lock()
		q.dropEndedCalls()
		queued := len(b.calls)
		b.mu.Unlock()
		if queued <= before || queued >= min(q.size, b.window()) {
			return
		}
		before = queued
	}
}

// nextCalls returns the calls for the next batch. If there are none, run must return.
func (q *Queue) nextCalls() []*sendCall {
	b := q.batches
	b.mu.Lock()
	defer b.mu.Unlock()
	if q.dropEndedCalls(); q.stopped != nil {
		for _, c := range b.calls { // keyed calls that were about to be signed again
			c.giveUp(q.stopped)
		}
		b.calls = nil
	}
	b.running = len(b.calls) > 0
	return slices.Clone(b.calls[:min(len(b.calls), b.window())])
}

// settleBatch submits a batch in rounds, until each call has ended or may be signed again.
func (q *Queue) settleBatch(batch []*flight) {
	b := q.batches
	var gap *uint64
	for filled := false; len(batch) > 0; {
		round := batch
		sent, deferred := b.split(round)
		filled = filled || gap != nil && skipsNonce(sent, *gap)
		batch, gap = b.submitRound(sent, deferred, gap)
		if stopped := q.checkRound(round, batch); stopped != nil {
			// Filling a gap now could execute a call although an earlier call remains open.
			gap = nil
			for _, f := range batch {
				if _, missing := f.missingNonce(); missing {
					f.abandon(stopped)
				}
			}
		}
		b.credit(round)
		// A no-op that has been sent for a gap may still execute, so the gap cannot be closed in any other way.
		if batch = dropEnded(batch); !filled && slices.ContainsFunc(sent, (*flight).leftNonceUnused) &&
			canMoveDown(batch) {
			return
		}
	}
}

// skipsNonce reports whether the flights skip a nonce, if next is the account's next nonce.
func skipsNonce(batch []*flight, next uint64) bool {
	first, last := batch[0].nonce, batch[len(batch)-1].nonce
	return next < first || last-first >= uint64(len(batch))
}

// canMoveDown reports whether the flights may be signed again with lower nonces, which closes the gap below them
// without paying for no-ops. That requires idempotency keys. It keeps their order: an earlier copy of a call has a
// higher nonce than its replacement, so the key is used before the copy can execute.
func canMoveDown(batch []*flight) bool {
	return !slices.ContainsFunc(batch, func(f *flight) bool {
		return !f.call.isKeyed() || f.rejection != nil || !f.waitsForLowerNonce()
	})
}

// checkRound stops the queue if a call of the round has lost its nonce or given up. open contains the flights that keep
// their nonces. It returns why the queue has stopped, or nil.
func (q *Queue) checkRound(round, open []*flight) error {
	b := q.batches
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range round {
		if len(open) > 0 && open[0] == f {
			open = open[1:]
		} else if !f.call.isDone() {
			f.call.giveUp(stoppedError(errNonceTaken))
		}
	}
	q.dropEndedCalls()
	return q.stopped
}

// dropEndedCalls removes the calls that have ended. If one of them gave up, it stops the queue, and fails the calls
// that have no transaction yet. The caller holds the lock.
func (q *Queue) dropEndedCalls() {
	b := q.batches
	b.calls = slices.DeleteFunc(b.calls, func(c *sendCall) bool {
		if !c.isDone() {
			return false
		}
		if q.stopped == nil && c.undecided {
			q.stopped = stoppedError(c.err)
		}
		return true
	})
	if q.stopped != nil {
		for _, c := range b.calls {
			c.giveUpUnsigned(q.stopped)
		}
	}
}

// interrupt ends all calls, because the queue's context has ended.
func (q *Queue) interrupt() {
	b := q.batches
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range b.calls {
		c.interrupt(fmt.Errorf("%w: %w", ErrQueueStopped, q.ctx.Err()), b.last.get())
	}
}

// stoppedError returns the error for calls that a stopped queue does not send. It wraps reason only if that is the
// context's error, because any other reason describes the outcome of a different call.
func stoppedError(reason error) error {
	for _, ended := range []error{context.Canceled, context.DeadlineExceeded} {
		if errors.Is(reason, ended) {
			return fmt.Errorf("%w: %w", ErrQueueStopped, ended)
		}
	}
	if errors.Is(reason, errNonceTaken) {
		return fmt.Errorf("%w: %w", ErrQueueStopped, errNonceTaken)
	}
	return fmt.Errorf("%w, because an earlier call failed: %s", ErrQueueStopped, reason.Error())
}
