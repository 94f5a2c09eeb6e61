package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// disputer compares the histories of both chains for a listener or an approver, also while that has nothing to do. It
// disputes the chain's history for as long as they differ (PROTOCOL B20).
type disputer struct {
	link  *Link
	voter *Voter
	group int // index in [ledger.Pause.NextMs]

	// unverified is the bridge as it was at the time since, when the provider could not confirm its newest event.
	unverified *ledger.Bridge
	since      time.Time
}

// clockSkew is how far the time of external blocks may be ahead of this machine's clock.
const clockSkew = 5 * time.Minute

// compare is sameHistory, but does not wait for ever. Lying listeners could otherwise keep the newest event in a block
// that is not final yet, by adding one after the other.
func (d *disputer) compare(ctx context.Context, b *ledger.Bridge) error {
	found := sameHistory(ctx, d.link, b)
	switch old := d.unverified; {
	case !errors.Is(found, evm.ErrNotFinal):
		if found == nil {
			d.unverified = nil
		}
		return found
	case old == nil || old.Resolutions != b.Resolutions:
		d.unverified = b
		d.since = time.Now()
		return found
	case old.Contract != b.Contract: // the link has left the old one
		d.unverified = b
	}
	guard, err := d.link.External.GuardState(ctx)
	if err != nil {
		return fmt.Errorf("ask for the time of the newest block: %w", err)
	}
	err = sameHistory(ctx, d.link, d.unverified)
	if err == nil {
		d.unverified = nil
		return found
	}
	if errors.Is(err, evm.ErrNotSeen) && time.Unix(int64(guard.Now), 0).Sub(d.since) > clockSkew {
		return fmt.Errorf("%w: the provider has blocks that are younger than event %d, but not the event", ErrDiverged,
			d.unverified.Events)
	}
	return err
}

func (d *disputer) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	next := pause{poll: true}
	found := d.compare(ctx, b)
	diverged := errors.Is(found, ErrDiverged)
	switch {
	case errors.Is(found, evm.ErrNotFinal):
		return next, nil
	case found != nil && !diverged: // an outage decides nothing
		return next, found
	case diverged != slices.Contains(b.Disputes, d.voter.Key.Address()):
		m := ledger.DisputeMessage{Bridge: b.Name, Resolutions: b.Resolutions, Diverged: diverged}
		if err := send(ctx, d.voter.Sender, m); err != nil && !redundant(err) {
			return next, errors.Join(found, err)
		}
	case diverged && b.Diverged: // a quorum sees it, so the group does not use up its pause for one bad provider
		return next, errors.Join(found, d.pauseContract(ctx, b, st))
	}
	return next, found
}

// pauseContract votes for a pause, unless there is one. So the groups take turns.
func (d *disputer) pauseContract(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	p, err := st.Pause(b.Name)
	if err != nil || time.Now().UnixMilli() < max(p.UntilMs, p.NextMs[d.group]) {
		return err
	}
	guard, err := d.link.External.GuardState(ctx)
	if err != nil {
		return fmt.Errorf("ask for a pause: %w", err)
	}
	err = send(ctx, d.voter.Sender, st.EmergencyVote(b, ledger.EmergencyPause, guard.Round(ledger.EmergencyPause),
		d.voter.Key))
	if redundant(err) {
		return nil
	}
	return err
}
