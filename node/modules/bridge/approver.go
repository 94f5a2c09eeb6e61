package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// approvalsAtOnce bounds the approvals of a transaction. Each node takes about 0.3 ms for one, and other transactions
// wait for the block.
const approvalsAtOnce = 32

// approver signs open withdrawals.
type approver struct {
	link  *Link
	chain Chain
	voter *Voter

	// All withdrawals up to handled need no more approvals by the sets of this version, after so many resolutions.
	handled, version, resolutions uint64
	contract                      ethsig.Address // for which they are signed
	skipped                       bool           // some of these wait for the end of a stop
}

func (a *approver) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	if err := a.chain.CheckExecuted(st.Height()); err != nil {
		return pause{}, fmt.Errorf("nothing is approved: %w", err)
	}
	sets := st.Sets(b)
	if err := a.voter.check("approver", sets.Approvers); err != nil {
		return pause{}, err
	}
	if v := st.KeysVersion(); v != a.version || b.Contract != a.contract || b.Resolutions != a.resolutions ||
		a.skipped && !b.Stopped() {
		a.version = v
		a.contract = b.Contract
		a.resolutions = b.Resolutions
		a.handled = 0
		a.skipped = false
	}
	open, err := st.Withdrawals(b.Name, a.handled, batch)
	if err != nil {
		return pause{}, err
	}
	a.skipped = a.skipped || b.Stopped()
	wanted := slices.DeleteFunc(slices.Clone(open), func(w ledger.Withdrawal) bool {
		return !a.missing(&w, &sets) || frozen(b, &w)
	})
	if len(wanted) == 0 {
		if len(open) > 0 {
			a.handled = open[len(open)-1].ID
		}
		return pause{block: len(open) < batch}, nil
	}
	switch err := sameHistory(ctx, a.link, b); {
	case errors.Is(err, evm.ErrNotFinal):
		return pause{poll: true}, nil
	case err != nil:
		return pause{}, err
	}
	if wanted, err = a.unpaid(ctx, b, wanted); err != nil {
		return pause{}, err
	}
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

// frozen reports whether a withdrawal waits because its bridge is stopped (PROTOCOL B22). A void one pays nothing.
func frozen(b *ledger.Bridge, w *ledger.Withdrawal) bool { return b.Stopped() && !w.Void }

// approved reports whether a quorum of the current approvers has signed a withdrawal.
func approved(w *ledger.Withdrawal, sets *ledger.Sets) bool {
	return sets.Approvals(w) >= sets.ApproverQuorum
}

// unpaid returns the withdrawals that the contract has not paid. A paid withdrawal is normal if it was approved
// meanwhile, or by approvers that a rotation has replaced. Otherwise the chain has lost blocks and uses the number
// again: unpaid returns [ErrDiverged]. That is judged on a state that includes everything before the question, because
// this node may be behind.
func (a *approver) unpaid(
	ctx context.Context, b *ledger.Bridge, list []ledger.Withdrawal,
) ([]ledger.Withdrawal, error) {
	ids := make([]uint64, len(list))
	for i := range list {
		ids[i] = list[i].ID
	}
	paid, err := a.link.External.PaidAll(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("ask for payments: %w", err)
	}
	if !slices.ContainsFunc(ids, func(id uint64) bool { return paid[id] }) {
		return list, nil
	}
	newest, err := a.chain.ConsistentState(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the newest state: %w", err)
	}
	now, err := ledger.Open(newest)
	if err != nil {
		return nil, err
	}
	current, err := now.Bridge(b.Name)
	if err != nil {
		return nil, err
	}
	sets := now.Sets(current)
	// Once the chain has executed the contract's event of the newest keys, it has closed all payments that earlier
	// approvers have signed.
	earlierKeys := current.Version != now.KeysVersion()
	for _, id := range ids {
		if !paid[id] || earlierKeys {
			continue
		}
		w, err := now.Withdrawal(b.Name, id)
		if err != nil {
			return nil, err
		}
		if w != nil && !w.Void && !approved(w, &sets) { // a void one has lost its approvals
			return nil, fmt.Errorf("%w: the contract has paid withdrawal %d, which no quorum has approved here",
				ErrDiverged, id)
		}
	}
	return slices.DeleteFunc(list, func(w ledger.Withdrawal) bool { return paid[w.ID] }), nil
}
