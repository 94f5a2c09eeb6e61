package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file keeps a rollback from repeating the upgrade that it was meant to undo (PROTOCOL F13).

// ErrUpgrade is returned when an upgrade is pending or under way at the target.
var ErrUpgrade = errors.New("the restored cluster would resume an upgrade")

// describeUpgrade describes the unfinished upgrade in a state, or returns "" if there is none.
func describeUpgrade(st *chain.State) string {
	switch {
	case st.Proposal() != nil:
		return fmt.Sprintf("the upgrade to %s is pending at block %d", st.Proposal().Version, st.Height())
	case st.OutgoingVersion() != "", st.Migration() != nil:
		return fmt.Sprintf("the upgrade to %s is under way at block %d", st.ChainVersion(), st.Height())
	}
	return ""
}

// checkUpgrade returns ErrUpgrade if a rollback ends within an upgrade without the operator's consent.
func (r *Restore) checkUpgrade(ctx context.Context) error {
	upgrade := describeUpgrade(r.state)
	if upgrade == "" {
		return nil
	}
	if !r.opts.To.IsSet() || r.opts.AcceptUpgrade {
		r.addNote("%s, and the new cluster will resume it", upgrade)
		return nil
	}
	proposedAt, err := r.findProposal(ctx)
	if err != nil {
		return err
	}
	var before *Candidate
	advice := "the backup cannot restore a block before the proposal"
	if proposedAt > 1 {
		if before, err = r.locateHeight(ctx, proposedAt-1); err != nil {
			return err
		}
		if advice = fmt.Sprint("the last block before the proposal is ", proposedAt-1); before == nil {
			advice += ", which the backup cannot restore"
		}
	}
	r.target.ResumesUpgrade = true
	return newTargetError(fmt.Errorf("%w: %s, and %s", ErrUpgrade, upgrade, advice), before, r.target)
}

// findProposal returns the height at which the restored state's unfinished upgrade was proposed, or 0 if the proposal
// is not among the saved blocks since the oldest state.
func (r *Restore) findProposal(ctx context.Context) (block.Height, error) {
	if proposal := r.state.Proposal(); proposal != nil {
		return proposal.Height, nil
	}
	// The state forgets a proposal when the version changes, so search the blocks below that change.
	selected := r.wholeChain()
	top, oldest := r.state.LastSwitch(), selected.baseStates()[0].height
	for span := block.Height(64); top > oldest; span *= 2 {
		progress.Reportf(ctx, "looking for the upgrade's proposal below block %d", top)
		above := top - min(span, top-oldest)
		if h, err := selected.lastProposal(ctx, above, top); err != nil || h != 0 {
			return h, err
		}
		top = above
	}
	return 0, nil
}

// lastProposal returns the height of the last proposal in the blocks from above+1 to top, or 0 if there is none.
func (r *Restore) lastProposal(ctx context.Context, above, top block.Height) (h block.Height, _ error) {
	for blocks := r.newBlockReader(above); ; {
		b, err := blocks.next(ctx)
		if err != nil || b == nil || b.Block.Header.Height > top {
			return h, err
		}
		for _, raw := range b.Block.Txs {
			if !bytes.Contains(raw.Payload, []byte(chain.ProposeUpgrade)) {
				continue
			}
			tx, err := r.Latest.executor.Parse(raw)
			if err == nil && tx.Upgrade() != nil && tx.Upgrade().Type == chain.ProposeUpgrade {
				h = b.Block.Header.Height
			}
		}
	}
}
