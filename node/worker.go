package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/raftify/wait"
)

// Worker is implemented by a [chain.App] that has work outside the chain, such as a price feed. Work runs on the leader
// only. ctx ends with the lease, so that two nodes work at the same time only if one of them was paused: the chain has
// to reject what may not happen twice. If Work returns an error earlier, it is called again after some seconds,
// otherwise with the next lease. When the chain switches to another code version, ctx ends, and the Work of that
// version begins.
//
// section is Config.AppSection. send signs one transaction with the key Config.AppKey, and returns when it is final.
// Its messages are encoded by [chain.EncodeMessage]. The errors are those of [client.NodeSender.Send]. After
// [client.ErrUnknownOutcome] the transaction may still become final, and the next leader may send the same messages, so
// the handlers must reject duplicates. [ReadState] reads the state.
type Worker interface {
	Work(ctx context.Context, section json.RawMessage,
		send func(ctx context.Context, messages ...any) (api.Receipt, error)) error
}

// ErrNoWork is returned by [ReadState] for a context that does not come from a call of Work.
var ErrNoWork = errors.New("the context is not that of a Worker")

// ReadState calls read with the state of a [Worker]'s application. The state includes everything that was final before
// the call, and does not change. ctx is the context of Work, or one that is derived from it. read has the limits of a
// query, and must not keep r. The error is [ErrNoWork], that of read, or one of [chain.State.Read].
func ReadState(ctx context.Context, read func(r chain.Reader) error) error {
	w, ok := ctx.Value(workKey{}).(work)
	if !ok {
		return ErrNoWork
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.ctx, cancel)() //nolint:contextcheck // the store closes after the work has ended
	st, err := w.node.ConsistentState(ctx)
	if err = errors.Join(err, w.ctx.Err()); err != nil {
		return fmt.Errorf("read the state: %w", err)
	}
	if st.AppVersion() != w.app.CodeVersion() {
		return fmt.Errorf("read the state: it belongs to version %s now", st.AppVersion())
	}
	return st.Read(ctx, w.app.Name(), read)
}

// work is one call of Work. Its context has it under workKey.
type work struct {
	ctx  context.Context
	node workNode
	app  chain.App
}

type workKey struct{}

const (
	// workRetry is how long an application that failed waits for its next attempt.
	workRetry = 3 * time.Second
	// versionPoll is how often the node checks whether the work belongs to the chain's version.
	versionPoll = time.Second
)

// worker runs the Worker of the chain's App whenever this node leads.
type worker struct {
	apps    []chain.App
	section json.RawMessage
	log     zerolog.Logger
	retry   time.Duration
	sender  *client.NodeSender // nil without keys.app

	node workNode
	poll time.Duration // how often the version is checked
}

// workNode is the Node of a worker.
type workNode interface {
	appVersion() string
	workFailed(err error)
	awaitLease(ctx context.Context) (context.Context, error)
	ConsistentState(ctx context.Context) (*chain.State, error)
}

// appVersion returns the code version of the application's state.
func (n *Node) appVersion() string { return n.finals.State().AppVersion() }

// workFailed reports a problem that lasts while the work fails again and again.
func (n *Node) workFailed(err error) {
	n.base.Monitor.Note("work", health.NewProblem(api.ReasonApplication, "the application's work fails: %.300v", err),
		10*workRetry)
}

// awaitLease waits for a lease. The result ends with the lease.
func (n *Node) awaitLease(ctx context.Context) (context.Context, error) {
	return n.raft.Leadership(ctx)
}

func (n *Node) newWorker() *worker {
	w := &worker{
		apps: n.cfg.Apps, section: n.cfg.AppSection, log: n.log, retry: workRetry, poll: versionPoll, node: n,
	}
	if n.cfg.AppKey != nil {
		w.sender = n.NewSender(n.cfg.AppKey)
	}
	return w
}

// workEnd is how long a node that stops waits for the application's work, whose context has ended.
const workEnd = time.Second

// awaitWork waits until the application's work has ended. Work that goes on can do no harm: it reads and sends nothing
// any more.
func (n *Node) awaitWork() {
	select {
	case <-n.workEnded:
	case <-time.After(workEnd):
		n.log.Error().Msg("the application's work does not end with its context: the node stops without it")
	}
}

func (w *worker) run(ctx context.Context) {
	if !slices.ContainsFunc(w.apps, func(a chain.App) bool { _, ok := a.(Worker); return ok }) {
		return
	}
	if w.sender == nil {
		w.log.Warn().Msg("the application has a worker, which can send no transaction: set keys.app to a key file")
	}
	for {
		lease, err := w.node.awaitLease(ctx)
		if err != nil {
			return // the node stops
		}
		for lease.Err() == nil {
			w.work(lease)
		}
	}
}

// work calls the Worker once, and returns when it may be called again.
func (w *worker) work(lease context.Context) {
	var err error
	version := w.node.appVersion()
	ctx, cancel := context.WithCancel(lease)
	defer cancel()
	go w.endWithVersion(ctx, cancel, version)
	for _, app := range w.apps {
		if is, ok := app.(Worker); ok && app.CodeVersion() == version {
			err = callWorker(context.WithValue(ctx, workKey{}, work{ctx, w.node, app}), is, w.section, w.sendFor(app))
		}
	}
	if err == nil || ctx.Err() != nil {
		<-ctx.Done()
		return
	}
	w.log.Error().Err(err).Msg("the application's work failed: it starts again soon")
	w.node.workFailed(err)
	wait.Sleep(ctx, w.retry)
}

// errNoAppKey is returned when a Worker sends a transaction on a node without keys.app.
var errNoAppKey = errors.New("keys.app: the node has no key for these transactions")

// sendFor returns the function with which the work of an App sends its messages.
func (w *worker) sendFor(app chain.App) func(ctx context.Context, messages ...any) (api.Receipt, error) {
	var logged sync.Once // the work may ignore the error
	return func(ctx context.Context, messages ...any) (api.Receipt, error) {
		texts := make([]json.RawMessage, len(messages))
		for i, m := range messages {
			var err error
			if texts[i], err = chain.EncodeMessage(app, m); err != nil {
				return api.Receipt{}, err
			}
		}
		if w.sender == nil {
			logged.Do(func() { w.log.Error().Err(errNoAppKey).Msg("the application's work cannot send a transaction") })
			return api.Receipt{}, errNoAppKey
		}
		return w.sender.Send(ctx, texts...)
	}
}

// endWithVersion calls end when the chain has switched to another version, unless ctx ends first.
func (w *worker) endWithVersion(ctx context.Context, end func(), version string) {
	for w.node.appVersion() == version {
		if !wait.Sleep(ctx, w.poll) {
			return
		}
	}
	end()
}

// callWorker turns a panic into an error.
func callWorker(
	ctx context.Context, w Worker, section json.RawMessage, send func(context.Context, ...any) (api.Receipt, error),
) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return w.Work(ctx, section, send)
}
