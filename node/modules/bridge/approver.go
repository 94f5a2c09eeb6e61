package bridge

import (
	"context"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// approvalsAtOnce bounds the approvals of a transaction. Each node takes about 0.3 ms for one, and other transactions
// wait for the block.
const approvalsAtOnce = 32

// approver signs open withdrawals.
type approver struct {
	link    *Link
	chain   Chain
	voter   *Voter
	history comparison

	// All withdrawals up to handled need no more approvals by the sets of this version, after so many resolutions.
	handled, version, resolutions uint64
}

func (a *approver) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	if err := a.chain.CheckExecuted(st.Height()); err != nil {
		return pause{}, fmt.Errorf("nothing is approved: %w", err)
	}
	sets := st.Sets(b)
	if err := a.voter.check("approver", sets.Approvers); err != nil {
		return pause{}, err
	}
	if b.Stopped() {
		return pause{block: true}, nil
	}
	if b.KeysVersion != a.version || b.Resolutions != a.resolutions {
		a.version = b.KeysVersion
		a.resolutions = b.Resolutions
		a.handled = 0
	}
	open, err := st.Withdrawals(b.Name, a.handled, batch)
	if err != nil {
		return pause{}, err
	}
	wanted := slices.DeleteFunc(slices.Clone(open), func(w ledger.Withdrawal) bool { return !a.missing(&w, &sets) })
	if len(wanted) == 0 {
		if len(open) > 0 {
			a.handled = open[len(open)-1].ID
		}
		return pause{block: len(open) < batch}, nil
	}
	confirmed, err := a.history.run(ctx, a.link, b, st)
	if confirmed == nil {
		return pause{poll: true}, err
	}
	// A later withdrawal may spend an invented credit, and an invented event may have ended a stop.
	wanted = slices.DeleteFunc(wanted, func(w ledger.Withdrawal) bool {
		return w.ID >= confirmed.NextWithdrawal || confirmed.Stopped()
	})
	if len(wanted) == 0 {
		return pause{poll: true}, nil
	}
	for part := range slices.Chunk(wanted, approvalsAtOnce) {
		m := ledger.ApproveMessage{Bridge: b.Name}
		for i := range part {
			m.Withdrawals = append(m.Withdrawals, ledger.ApprovedWithdrawal{
				ID: part[i].ID, Signature: a.voter.Key.Sign(st.WithdrawalDigest(b, &part[i])),
			})
		}
		a.link.counts.approve.Add(1)
		// redundant if they are closed meanwhile
		if err := send(ctx, a.voter.Sender, m); err != nil && !redundant(err) {
			return pause{}, err
		}
	}
	return pause{block: true}, nil
}

// missing reports whether a withdrawal needs this approver's signature.
func (a *approver) missing(w *ledger.Withdrawal, sets *ledger.Sets) bool {
	return !slices.ContainsFunc(w.Approvals, func(x ledger.Approval) bool {
		return x.Approver == a.voter.Key.Address()
	}) && !approved(w, sets)
}

// approved reports whether a quorum of the current approvers has signed a withdrawal.
func approved(w *ledger.Withdrawal, sets *ledger.Sets) bool {
	return sets.Approvals(w) >= sets.ApproverQuorum
}
