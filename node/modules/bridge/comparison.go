package bridge

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// clockSkew is how far the time of external blocks may be ahead of this machine's clock.
const clockSkew = 5 * time.Minute

// comparison compares the chain's history of events with the contract's history at a final block (PROTOCOL B6, B10).
//
// The chain's newest event need never be final for this provider: deposits can follow each other, and lying listeners
// can invent one after the other. So the comparison waits for the events of one state, and then takes the next state.
type comparison struct {
	confirmed *ledger.Bridge // the newest state whose events the contract has
	awaited   *ledger.Bridge
	since     time.Time // when awaited was first compared
}

// run returns b or an earlier state of the bridge whose events are all final in the contract, or nil if there is none
// yet. It returns [ErrDiverged] only if the contract contradicts the chain.
func (c *comparison) run(ctx context.Context, link *Link, b *ledger.Bridge, st *ledger.State) (*ledger.Bridge, error) {
	final, err := link.External.History(ctx, b.Events, b.Start)
	if err != nil {
		return nil, fmt.Errorf("read the history of events: %w", err)
	}
	switch {
	case c.awaited == nil || c.awaited.Resolutions != b.Resolutions:
		*c = comparison{awaited: b, since: time.Now()}
	case c.awaited.Events <= final.Events:
		*c = comparison{confirmed: c.awaited, awaited: b, since: time.Now()}
	}
	if err := c.contradiction(b, st, final); err != nil {
		c.confirmed = nil
		return nil, err
	}
	if final.Events == b.Events {
		*c = comparison{confirmed: b, awaited: b, since: time.Now()}
	}
	if c.confirmed == nil || c.confirmed.Events > final.Events {
		return nil, nil
	}
	return c.confirmed, nil
}

func (c *comparison) contradiction(b *ledger.Bridge, st *ledger.State, final evm.History) error {
	if final.Events > 0 {
		after, err := st.ProgressAfter(b.Name, final.Events)
		if err != nil {
			return err
		}
		if own := after.History; own != final.Hash {
			return fmt.Errorf("%w: event %d has history %x there and %x here", ErrDiverged, final.Events, final.Hash,
				own)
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
		return fmt.Errorf("%w: a later final block does not have event %d", ErrDiverged, next.Events)
	}
	return nil
}
