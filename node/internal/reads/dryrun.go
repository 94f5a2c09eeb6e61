package reads

import (
	"context"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// DryRunGuard records running dry runs outside of the node's process, because a fault of the application can end that
// process.
type DryRunGuard interface {
	// DryRunning is called with true before a dry run, and with false after it.
	DryRunning(running bool)
	// DiedInDryRun reports whether a dry run has ended an earlier process.
	DiedInDryRun() bool
}

// Try executes a transaction at the time now on a state that includes everything that was final before the call, and
// keeps nothing. It has the bounds of a query. A refusal is a [*chain.TxError].
//
// One dry run executes at a time, so an endless loop holds up no query. After a dry run has ended a process of this
// node, Try returns the API's 503.
func (r *Reader) Try(ctx context.Context, tx *block.Tx, now time.Time) (*chain.DryRun, error) {
	guard := r.cfg.Guard
	if guard != nil && guard.DiedInDryRun() {
		return nil, api.Unavailable("this node refuses dry runs until it is restarted, because it died in one")
	}
	st, err := r.ConsistentState(ctx)
	if err != nil {
		return nil, err
	}
	result, err := runApp(ctx, r, r.dryRunSlot, "dry run", func(ctx context.Context) (*chain.DryRun, error) {
		if guard != nil {
			guard.DryRunning(true)
			defer guard.DryRunning(false)
		}
		return r.cfg.Executor.DryRun(ctx, st, tx, now.UnixMilli())
	})
	return result, r.ClientError(st, err)
}

// Describe returns the types of the application in the version of the newest final state.
func (r *Reader) Describe() chain.Description { return r.cfg.Executor.Describe(r.State()) }
