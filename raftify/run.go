package raftify

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// minRetryDelay and maxRetryDelay bound the delay before we restart a job that returned while the node was still
	// the leader. The delay doubles with each consecutive failure.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
	// stopGrace is how long a node that is shutting down holds on to leadership while it waits for its job to return.
	stopGrace = time.Second
)

// Run opens a node in dir, calls job whenever the node becomes the leader, and closes the node when ctx is done. It
// returns an error only if the node cannot start or its disk fails. If the job returns an error, Run logs it and
// restarts the job; see [Node.Run].
func Run(ctx context.Context, dir string, opt Options, job func(ctx context.Context) error) error {
	n, err := Open(dir, opt) //nolint:contextcheck // the node outlives ctx, to transfer leadership
	if err != nil {
		return err
	}
	return errors.Join(n.Run(ctx, job), n.Close()) //nolint:contextcheck // likewise
}

// Run calls job whenever this node becomes the leader, until ctx is done or the node is closed. It then waits for the
// job to return, and returns nil. It returns an error if the node's disk fails, or if another call to Run is in
// progress.
//
// Each call to job gets its own [Leadership], and a context that is cancelled when that [Leadership] ends. The job
// should keep working until then.
//
//   - If the job returns after its context was cancelled, it is called again the next time the node becomes the
//     leader, regardless of its result.
//   - If the job returns nil before that, it is called again after a second. To stop permanently, cancel ctx.
//   - If the job returns an error before that, it has failed. The node logs the error and offers leadership to the
//     other nodes. It becomes eligible again after a backoff that starts at one second and doubles with each
//     consecutive failure, up to 30 seconds.
//   - A job that is slow to return does not block the cluster: another node starts the job in the meantime. A single
//     node never runs two calls to job concurrently. During a graceful shutdown, the other nodes wait up to a second
//     for the job to return.
//   - Run does not detect a job that hangs while its node is the leader, so give the job's requests a timeout.
//   - A panic in the job crashes the process.
func (n *Node) Run(ctx context.Context, job func(ctx context.Context) error) error {
	select {
	case n.runSlot <- struct{}{}:
		defer func() { <-n.runSlot }()
	case <-n.closing:
		return nil
	default:
		return errors.New("raftify: this node is already running a job")
	}
	defer n.driver.SetFitness(core.Unable)
	ctx, cancel := context.WithCancel(context.WithValue(ctx, nodeKey{}, n))
	defer cancel()
	go func() {
		defer cancel()
		select {
		case <-n.closing:
		case <-n.driver.Stopped():
		case <-ctx.Done():
		}
	}()
	err := n.runJobLoop(ctx, job)
	if ctx.Err() != nil || errors.Is(err, ErrClosed) {
		err = n.driver.Err()
	}
	if err != nil {
		return fmt.Errorf("raftify: %w", err)
	}
	return nil
}

// runJobLoop calls job each time this node gains leadership. It loops until ctx is done or the driver fails, and
// returns the error that stopped it.
func (n *Node) runJobLoop(ctx context.Context, job func(context.Context) error) error {
	backoff := minRetryDelay
	for ctx.Err() == nil {
		n.driver.SetFitness(core.Fit)
		turn, endTurn := context.WithCancel(ctx)
		lead, err := n.driver.Leadership(turn)
		if err != nil {
			endTurn()
			return err
		}
		startedAt := time.Now()
		err = n.callJob(lead, job) //nolint:contextcheck // lead is derived from ctx
		ended := lead.Err() != nil
		endTurn()
		if err == nil || time.Since(startedAt) > maxRetryDelay {
			backoff = minRetryDelay
		}
		switch {
		case ended:
			if err != nil && !errors.Is(err, context.Canceled) {
				n.log.Warn("job returned an error after its leadership ended", "error", err)
			}
		case err == nil:
			wait.Sleep(ctx, minRetryDelay)
		default:
			n.jobFailures.Add(1)
			n.log.Error("the job failed", "error", err, "retry_in", backoff)
			n.driver.SetFitness(core.Unfit)
			wait.Sleep(ctx, backoff)
			backoff = min(2*backoff, maxRetryDelay)
		}
	}
	return ctx.Err()
}

// callJob runs job once and waits for it to return. If the job keeps running after its leadership has ended, the node
// avoids becoming the leader in the meantime, because it could not start a second job.
func (n *Node) callJob(lead *driver.Leadership, job func(context.Context) error) error {
	n.jobStarts.Add(1)
	n.jobRunning.Store(true)
	defer n.jobRunning.Store(false)
	running, returned := context.WithCancel(context.Background())
	err := errors.New("job called runtime.Goexit")
	go func() {
		defer returned()
		err = job(lead)
	}()
	select {
	case <-running.Done():
		return err
	case <-lead.Done():
	}
	if !errors.Is(lead.Err(), ErrLeadershipLost) {
		wait.Sleep(running, stopGrace)
	}
	n.driver.SetFitness(core.Unable)
	for wait.Sleep(running, warnInterval) {
		n.log.Warn("job is still running after its context was cancelled", "token", lead.Token())
	}
	return err
}

type nodeKey struct{}

// Leadership is the right of one call of the job to act as the leader. It is backed by a lease that a majority of the
// voters renews many times per second. Once a Leadership has ended, it never becomes valid again. The zero value
// behaves like a Leadership that has ended. It is safe for concurrent use.
type Leadership struct {
	lead *driver.Leadership
}

// FromContext returns the [Leadership] associated with a job's context, or with any context derived from it. For other
// contexts it returns the zero value.
func FromContext(ctx context.Context) Leadership {
	return Leadership{driver.LeadershipFromContext(ctx)}
}

// Err checks the lease against the clock, and returns nil while the leadership is valid. Afterwards it returns
// [ErrLeadershipLost], or the error of the context that was passed to [Run]. Call it immediately before each side
// effect.
//
// The Err method of the job's own context does the same. But a context derived with context.WithCancel or WithTimeout
// does not check the clock in Err and Done, so after a process pause it may briefly appear valid. [FromContext] cancels
// such a context if the lease has expired. So does any Value lookup that reaches the job's context, which net/http
// performs before each request.
func (l Leadership) Err() error {
	if l.lead == nil {
		return fmt.Errorf("context does not belong to a job: %w", ErrLeadershipLost)
	}
	return l.lead.Err()
}

// Token returns the fencing token, which is greater than the token of every earlier leadership in the cluster,
// including earlier leaderships of the same node. Tokens are not consecutive, and start near the time of the cluster's
// bootstrap in Unix nanoseconds. They fit in an int64 but not in a float64, so encode them as strings in JSON. The
// zero Leadership has token 0.
func (l Leadership) Token() uint64 {
	if l.lead == nil {
		return 0
	}
	return l.lead.Token()
}

// Node returns the node that is running the job, which gives the job access to the register and the status. It returns
// nil for the zero Leadership, and for a fake leadership from package raftifytest.
func (l Leadership) Node() *Node {
	if l.lead == nil {
		return nil
	}
	n, _ := l.lead.Value(nodeKey{}).(*Node)
	return n
}
