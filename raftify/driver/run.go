package driver

import (
	"context"
	"errors"
	"time"
)

// shutdownTimeout limits how long Run waits for the leadership transfer at its end.
const shutdownTimeout = 10 * time.Second

// Run takes part in the election until ctx ends, and calls work each time this node becomes the leader. The node keeps
// its hard state in the folder dir. Run sets opt.Store and opt.Fatal.
//
// work must return soon after its Leadership has ended. If work returns nil while this node still leads, it is called
// again.
//
// Run returns nil when ctx has ended, the error of work, or the error that stopped the node. Before it returns, it
// transfers leadership to another node and closes this one. For more control use Open and Node.Leadership.
func Run(ctx context.Context, dir string, opt Options, work func(*Leadership) error) (err error) {
	store, err := OpenFileStore(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }() // after the node

	running, fatal := context.WithCancelCause(ctx)
	defer fatal(nil)
	stopped := func(err error) error {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the caller has ended ctx, which is no failure
		}
		if errors.Is(err, ErrClosed) {
			<-running.Done() // the node has stopped by itself, and Fatal follows
		}
		return errors.Join(err, context.Cause(running))
	}
	opt.Store, opt.Fatal = store, fatal
	node, err := Open(running, opt)
	if err != nil {
		return stopped(err)
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		err = errors.Join(err, node.Shutdown(end))
	}()
	for {
		lead, err := node.Leadership(running)
		if err != nil {
			return stopped(err)
		}
		if err := work(lead); err != nil {
			return err
		}
	}
}
