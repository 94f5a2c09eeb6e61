package raftify

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// The pause after a job that has returned by itself. It doubles with each failure in a row.
	minPause = time.Second
	maxPause = 30 * time.Second
	// stopGrace is how long a node that is stopping keeps the leadership for a job that has not returned yet.
	stopGrace = time.Second
)

// Run opens a node in the directory dir, calls job whenever the node leads, and closes the node when ctx has ended. It
// returns an error only if the node cannot start or its disk fails. Errors of the job are logged, and the job is called
// again: see [Node.Run].
func Run(ctx context.Context, dir string, opt Options, job func(ctx context.Context) error) error {
	n, err := Open(dir, opt) //nolint:contextcheck // the node outlives ctx, to transfer leadership
	if err != nil {
		return err
	}
	return errors.Join(n.Run(ctx, job), n.Close()) //nolint:contextcheck // likewise
}

// Run calls job whenever this node leads, until ctx ends or the node is closed. It then waits for the job and returns
// nil. It returns an error if the node's disk fails, or if another Run is in progress.
//
// Each call of job has its own [Leadership], and a context that ends with it. The job should work until then.
//
//   - A job that returns after its context has ended is called again at the next leadership, whatever it returns.
//   - A job that returns nil earlier is called again after a second. To stop for good, cancel ctx.
//   - A job that returns an error earlier has failed. The error is logged, and the node offers the leadership to the
//     others. It is ready again after a second, which doubles up to 30 seconds with each failure in a row.
//   - A job that is slow to return does not block the cluster: another node starts the job meanwhile. One node never
//     runs the job twice at a time. At a planned stop the other nodes wait up to a second for the job.
//   - A job that hangs while its node leads is not detected. Give its requests a timeout.
//   - A panic of the job ends the process.
func (n *Node) Run(ctx context.Context, job func(ctx context.Context) error) error {
	select {
	case n.runSlot <- struct{}{}:
		defer func() { <-n.runSlot }()
	case <-n.closing:
		return nil
	default:
		return errors.New("raftify: this node runs a job already")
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
	err := n.repeat(ctx, job)
	if ctx.Err() != nil || errors.Is(err, ErrClosed) {
		err = n.driver.Err()
	}
	if err != nil {
		return fmt.Errorf("raftify: %w", err)
	}
	return nil
}

// repeat calls job for each leadership. It returns the reason why there is no further one.
func (n *Node) repeat(ctx context.Context, job func(context.Context) error) error {
	backoff := minPause
	for ctx.Err() == nil {
		n.driver.SetFitness(core.Fit)
		turn, endTurn := context.WithCancel(ctx)
		lead, err := n.driver.Leadership(turn)
		if err != nil {
			endTurn()
			return err
		}
		began := time.Now()
		err = n.call(lead, job) //nolint:contextcheck // lead is derived from ctx
		ended := lead.Err() != nil
		endTurn()
		if err == nil || time.Since(began) > maxPause {
			backoff = minPause
		}
		switch {
		case ended:
			if err != nil && !errors.Is(err, context.Canceled) {
				n.log.Warn("the job returned an error after the end of its leadership", "error", err)
			}
		case err == nil:
			wait.Sleep(ctx, minPause)
		default:
			n.jobFailures.Add(1)
			n.log.Error("the job failed", "error", err, "retry_in", backoff)
			n.driver.SetFitness(core.Unfit)
			wait.Sleep(ctx, backoff)
			backoff = min(2*backoff, maxPause)
		}
	}
	return ctx.Err()
}

// call runs job once. While the job outlives its leadership, the node avoids leading: it could not start another one.
func (n *Node) call(lead *driver.Leadership, job func(context.Context) error) error {
	n.jobStarts.Add(1)
	n.jobRunning.Store(true)
	defer n.jobRunning.Store(false)
	running, returned := context.WithCancel(context.Background())
	err := errors.New("the job has called runtime.Goexit")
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
	for wait.Sleep(running, warnEvery) {
		n.log.Warn("the job still runs although its context has ended", "token", lead.Token())
	}
	return err
}

type nodeKey struct{}

// Leadership is the right of one call of the job to act. It rests on a lease that a majority renews many times a
// second. Once it has ended, it never becomes valid again. The zero value has ended. It is safe for concurrent use.
type Leadership struct {
	lead *driver.Leadership
}

// FromContext returns the Leadership of a job's context, or of any context that is derived from it. For other contexts
// it returns the zero value.
func FromContext(ctx context.Context) Leadership { return Leadership{driver.LeadershipOf(ctx)} }

// Err reads the clock, and returns nil while the leadership is valid. Afterwards it returns [ErrLeadershipLost], or the
// error of the context of Run. Call it right before each effect.
//
// The Err of the job's own context does the same. The Err and Done of a context from context.WithCancel or WithTimeout
// cannot read the clock, and may be a moment late when the process was paused. FromContext cancels such a context
// first, and so does each lookup of a value in the job's context, as net/http does it before a request.
func (l Leadership) Err() error {
	if l.lead == nil {
		return fmt.Errorf("the context belongs to no job: %w", ErrLeadershipLost)
	}
	return l.lead.Err()
}

// Token returns the fencing token. It is greater than the token of every earlier leadership of the cluster, also of the
// same node. Tokens have gaps, and begin near the Unix time of the bootstrap in nanoseconds. So they fit an int64, but
// not a float64: send them as strings in JSON. The zero value has the token 0.
func (l Leadership) Token() uint64 {
	if l.lead == nil {
		return 0
	}
	return l.lead.Token()
}

// Node returns the node that runs the job, for the register and the status. It is nil for the zero value, and for a
// leadership of package raftifytest.
func (l Leadership) Node() *Node {
	if l.lead == nil {
		return nil
	}
	n, _ := l.lead.Value(nodeKey{}).(*Node)
	return n
}
