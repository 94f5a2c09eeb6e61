package roles

import (
	"context"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// maxApprovalsPerTx is the maximum number of approvals per transaction. Verifying an approval takes each node about 0.3
// ms, so a larger batch would delay the other transactions in the block.
const maxApprovalsPerTx = 32

// approver signs open withdrawals.
type approver struct {
	link    *Link
	chain   Chain
	voter   *Voter
	history historyChecker

	// handled is the id up to which withdrawals need no further approval from this approver. It is reset when the
	// bridge's key version or resolution count no longer matches version or resolutions.
	handled, version, resolutions uint64
}

// step signs the open withdrawals of b that existed in a state whose running hash the contract has confirmed (PROTOCOL
// B6). That state need not be the latest, because a steady trickle of deposits could otherwise starve the approver.
func (a *approver) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (waitCondition, error) {
	if err := a.chain.CheckExecuted(st.Height()); err != nil {
		return waitCondition{}, fmt.Errorf("cannot approve withdrawals: %w", err)
	}
	sets := st.Sets(b)
	if err := a.voter.checkMembership("approver", sets.Approvers); err != nil {
		return waitCondition{}, err
	}
	if b.Stopped() {
		return waitCondition{block: true}, nil
	}
	if b.KeysVersion != a.version || b.Resolutions != a.resolutions {
		a.version = b.KeysVersion
		a.resolutions = b.Resolutions
		a.handled = 0
	}
	open, err := st.Withdrawals(b.Name, a.handled, maxBatchSize)
	if err != nil {
		return waitCondition{}, err
	}
	wanted := slices.DeleteFunc(slices.Clone(open), func(w ledger.Withdrawal) bool {
		return !a.needsApproval(&w, &sets)
	})
	if len(wanted) == 0 {
		if len(open) > 0 {
			a.handled = open[len(open)-1].ID
		}
		return waitCondition{block: len(open) < maxBatchSize}, nil
	}
	confirmed, err := a.history.run(ctx, a.link, b, st)
	if confirmed == nil {
		return waitCondition{poll: true}, err
	}
	// Sign only withdrawals that already existed in the state that the contract has confirmed, because a later
	// withdrawal may spend a fabricated deposit. Sign nothing if payments were stopped in that state, because a
	// fabricated event may have lifted the stop.
	wanted = slices.DeleteFunc(wanted, func(w ledger.Withdrawal) bool {
		return w.ID >= confirmed.NextWithdrawal || confirmed.Stopped()
	})
	if len(wanted) == 0 {
		return waitCondition{poll: true}, nil
	}
	// A signature cannot be revoked, so the blocks that justify it must survive a crash (B6).
	if err := a.chain.PersistChain(); err != nil {
		return waitCondition{}, fmt.Errorf("cannot approve withdrawals: %w", err)
	}
	for part := range slices.Chunk(wanted, maxApprovalsPerTx) {
		m := ledger.ApproveMessage{Bridge: b.Name}
		for i := range part {
			m.Withdrawals = append(m.Withdrawals, ledger.ApprovedWithdrawal{
				ID: part[i].ID, Signature: a.voter.Key.Sign(st.WithdrawalDigest(b, &part[i])),
			})
		}
		a.link.counts.approve.Add(1)
		// The chain rejects the message as redundant if the withdrawals have been closed in the meantime.
		if err := submitMessage(ctx, a.voter.Sender, m); err != nil && !isRedundant(err) {
			return waitCondition{}, err
		}
	}
	return waitCondition{block: true}, nil
}

// needsApproval reports whether a withdrawal needs this approver's signature.
func (a *approver) needsApproval(w *ledger.Withdrawal, sets *ledger.Sets) bool {
	return !slices.ContainsFunc(w.Approvals, func(x ledger.Approval) bool {
		return x.Approver == a.voter.Key.Address()
	}) && !isApproved(w, sets)
}

// isApproved reports whether a quorum of the current approvers has signed a withdrawal.
func isApproved(w *ledger.Withdrawal, sets *ledger.Sets) bool {
	return sets.CountApprovals(w) >= sets.ApproverQuorum
}
