package reads

import (
	"context"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// dryRun is the name that all dry runs share in runApp, so a hang or crash in one dry run blocks them all.
const dryRun = "a dry run"

// Try performs a dry run: it executes tx at time now on an up-to-date (linearizable) final state, and discards the
// changes. The limits for queries apply. If the transaction is refused, the error is a [*statemachine.TxError].
//
// Only one dry run executes at a time, so an infinite loop cannot hold up queries. Try returns a 503 API error while
// an earlier dry run is hung, or once dry runs have crashed this node twice. All dry runs are refused in that case
// because they need no signature, so a client could easily repeat the crash under a different transaction hash.
func (r *Reader) Try(ctx context.Context, tx *block.Tx, now time.Time) (*statemachine.DryRun, error) {
	st, err := r.ConsistentState(ctx)
	if err != nil {
		return nil, err
	}
	result, err := runApp(ctx, r, r.dryRunSlot, dryRun, func(ctx context.Context) (*statemachine.DryRun, error) {
		return r.cfg.Executor.DryRun(ctx, st, tx, now.UnixMilli(), r.cfg.Leader.Disabled(st.ChainVersion())...)
	})
	return result, r.ClientError(st, err)
}

// Describe returns the types that the application declares, for the version in the latest final state.
func (r *Reader) Describe() statemachine.Description { return r.cfg.Executor.Describe(r.State()) }
