package reads

import (
	"context"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// dryRun is the name of all dry runs for runApp.
const dryRun = "a dry run"

// Try executes a transaction at the time now on a state that includes everything that was final before the call, and
// keeps nothing. It has the bounds of a query. A refusal is a [*chain.TxError].
//
// One dry run executes at a time, so an endless loop holds up no query. Try returns the API's 503 while an earlier dry
// run does not return, and after two have ended a process of this node: a dry run needs no signature, so a client could
// repeat a deadly one with another hash.
func (r *Reader) Try(ctx context.Context, tx *block.Tx, now time.Time) (*chain.DryRun, error) {
	st, err := r.ConsistentState(ctx)
	if err != nil {
		return nil, err
	}
	result, err := runApp(ctx, r, r.dryRunSlot, dryRun, func(ctx context.Context) (*chain.DryRun, error) {
		return r.cfg.Executor.DryRun(ctx, st, tx, now.UnixMilli(), r.cfg.Node.Cluster().Disabled...)
	})
	return result, r.ClientError(st, err)
}

// Describe returns the types of the application in the version of the newest final state.
func (r *Reader) Describe() chain.Description { return r.cfg.Executor.Describe(r.State()) }
