package roles

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// clockSkew is how far external block timestamps may run ahead of the local clock.
const clockSkew = 5 * time.Minute

// historyChecker checks the event history that the chain has executed against the contract's history at a final
// external block (PROTOCOL B6, B10).
//
// Waiting until our provider considers the chain's latest event final could take forever, because new deposits may
// keep arriving and malicious listeners can keep fabricating events. The comparison therefore picks one state, waits
// until all of its events are final, and only then moves on to a later state.
type historyChecker struct {
	confirmed *ledger.Bridge // latest state whose events are all final in the contract
	awaited   *ledger.Bridge
	since     time.Time // when awaited was first compared
}

// run returns the latest known state of the bridge, either b or an earlier one, whose events are all final in the
// contract. It returns nil if there is no such state yet, and errDiverged only if the contract contradicts the
// chain.
func (c *historyChecker) run(
	ctx context.Context, link *Link, b *ledger.Bridge, st *ledger.State,
) (*ledger.Bridge, error) {
	final, err := link.External.History(ctx, b.Events, b.Start)
	if err != nil {
		return nil, fmt.Errorf("read the contract's event history: %w", err)
	}
	switch {
	case c.awaited == nil || c.awaited.Resolutions != b.Resolutions:
		*c = historyChecker{awaited: b, since: time.Now()}
	case c.awaited.Events <= final.Events:
		*c = historyChecker{confirmed: c.awaited, awaited: b, since: time.Now()}
	}
	if err := c.divergenceError(b, st, final); err != nil {
		c.confirmed = nil
		return nil, err
	}
	if final.Events == b.Events {
		*c = historyChecker{confirmed: b, awaited: b, since: time.Now()}
	}
	if c.confirmed == nil || c.confirmed.Events > final.Events {
		return nil, nil
	}
	return c.confirmed, nil
}

// divergenceError returns [errDiverged] if the contract's history at a final block contradicts the chain's (PROTOCOL
// B10). A final block is expected to include an event if the listeners attested it in that block or an earlier one, or
// if the block was produced more than [clockSkew] after the role first found the event missing.
func (c *historyChecker) divergenceError(b *ledger.Bridge, st *ledger.State, final evm.History) error {
	if final.Events > 0 {
		after, err := st.ProgressAfter(b.Name, final.Events)
		if err != nil {
			return err
		}
		if local := after.History; local != final.Hash {
			return fmt.Errorf("%w: the running hash after event %d is %x in the contract, but %x on the chain",
				errDiverged, final.Events, final.Hash, local)
		}
	}
	if final.Events == b.Events {
		return nil
	}
	next, err := st.ProgressAfter(b.Name, final.Events+1)
	if err != nil {
		return err
	}
	if next.At <= final.Block || time.Unix(int64(final.Time), 0).Sub(c.since) > clockSkew {
		return fmt.Errorf("%w: event %d should be final by now, but is not in the contract", errDiverged, next.Events)
	}
	return nil
}
