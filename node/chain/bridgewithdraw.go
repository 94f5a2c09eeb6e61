package chain

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// The types of the events of bridges. Their fields are those of [BridgeEventFields]. The changes of balances have
// events of their own, see [Movement].
const (
	EventBridgeDeposit    = "bridge.deposit"    // an account has received a deposit
	EventBridgeWithdrawal = "bridge.withdrawal" // a withdrawal is open
	EventBridgePaid       = "bridge.paid"       // the contract has paid a withdrawal
	EventBridgeReturned   = "bridge.returned"   // the receiver has refused, and the account has its amount back
	EventBridgeSurplus    = "bridge.surplus"    // the contract holds an amount that no account can receive
	EventBridgeRotated    = "bridge.rotated"    // the bridges have new keys
)

// BridgeEventFields has the fields of the events of bridges.
type BridgeEventFields struct {
	Bridge string `json:"bridge"`
	// of the contract's event for a deposit and a surplus, otherwise of the withdrawal
	ID      uint64          `json:"id"`
	Account PublicKey       `json:"account"`
	Asset   string          `json:"asset,omitempty"`
	Token   *ethsig.Address `json:"token,omitempty"` // of a surplus
	Amount  Amount          `json:"amount"`
	To      *ethsig.Address `json:"to,omitempty"` // of a withdrawal
}

// bridged reports whether an asset belongs to a bridge.
func (c *Context) bridged(asset string) bool {
	for i := range c.overlay.bridges {
		if c.overlay.bridges[i].asset(asset) != nil {
			return true
		}
	}
	return c.overlay.reserved(asset)
}

// Withdraw opens a withdrawal, as the message "withdraw" does for its sender, and returns its id. The bridge pays to an
// address on the external chain. The App must check that the sender may use the account from. Withdraw returns an error
// and has no effect if the bridge would reject the message; it returns [ErrBadEvent] if the transaction has too many
// events.
func (c *Context) Withdraw(from PublicKey, bridge string, to ethsig.Address, asset string, amount Amount) (uint64,
	error,
) {
	c.overlay.enter()
	id, err := c.withdraw(from, WithdrawMessage{Bridge: bridge, To: to, Asset: asset, Amount: amount})
	c.overlay.inContextCall = false
	return id, err
}

func (m *WithdrawMessage) execute(_ *execution, ctx *Context) error {
	_, err := ctx.withdraw(ctx.tx.sender, *m)
	return err
}

func (c *Context) withdraw(from PublicKey, m WithdrawMessage) (uint64, error) {
	o := c.overlay
	b := findBridge(o.bridges, m.Bridge)
	if b == nil {
		return 0, noBridge(m.Bridge)
	}
	asset := b.asset(m.Asset)
	switch {
	case asset == nil:
		return 0, errors.New("asset is not of this bridge")
	case m.Amount.Cmp(asset.MinWithdraw) < 0:
		return 0, errors.New("below min_withdraw")
	case m.To.IsZero() || b.hasContract(m.To):
		return 0, errors.New("to the zero address or the contract")
	}
	if err := c.checkNotPaused(b); err != nil {
		return 0, err
	}
	if err := c.checkMoves(m.Asset); err != nil {
		return 0, err
	}
	payer, err := o.account(from)
	if err != nil {
		return 0, err
	}
	if _, err := payer.account.without(m.Asset, m.Amount); err != nil {
		return 0, err
	}
	p, err := o.bridgeProgress(b)
	if err != nil {
		return 0, err
	}
	payee, err := o.account(b.FeeAccount)
	if err != nil {
		return 0, err
	}
	fee := asset.Fee
	if _, err := payee.account.with(m.Asset, fee); err != nil {
		fee = Amount{} // others could fill the fee account with assets to stop all withdrawals
	}
	w := Withdrawal{ID: p.nextWithdrawal, Account: from, Asset: m.Asset, Token: asset.Token, To: m.To, Height: c.height}
	w.Fee = fee
	w.Amount, _ = m.Amount.Sub(fee) // the fee is below min_withdraw
	if w.Amount.Cmp(m.MinReceived) < 0 {
		return 0, fmt.Errorf("the fee of %s leaves less than min_received", fee)
	}
	if c.tx != nil {
		w.Tx = c.tx.hash
	}
	if err := c.roomForMovement(); err != nil {
		return 0, err
	}
	p.nextWithdrawal++
	c.emitOwn(EventBridgeWithdrawal, w.eventFields(b))
	return w.ID, errors.Join(
		c.transfer(EventFee, from, b.FeeAccount, m.Asset, fee),
		c.burn(from, m.Asset, w.Amount),
		o.set(bridgeKey(b.Name), p.encode()),
		o.setWithdrawal(b, &w),
	)
}

func (w *Withdrawal) eventFields(b *BridgeConfig) BridgeEventFields {
	return BridgeEventFields{Bridge: b.Name, ID: w.ID, Account: w.Account, Asset: w.Asset, Amount: w.Amount, To: &w.To}
}

func noBridge(name string) error { return fmt.Errorf("no bridge %s", quoted([]byte(name))) }

// bridge returns the present parameters, and the bridge among them that a message names.
func (ex *execution) bridge(name string) (*params, *BridgeConfig, error) {
	now, err := ex.params()
	if err != nil {
		return nil, nil, err
	}
	b := findBridge(now.bridges, name)
	if b == nil {
		return nil, nil, noBridge(name)
	}
	return now, b, nil
}

func (o *overlay) bridgeProgress(b *BridgeConfig) (*bridgeProgress, error) {
	data, _, err := o.get(bridgeKey(b.Name))
	if err != nil {
		return nil, err
	}
	p, ok := decodeBridgeProgress(data)
	invariant(ok, "malformed bridge %s in the state", b.Name)
	return &p, nil
}

func (o *overlay) setWithdrawal(b *BridgeConfig, w *Withdrawal) error {
	return o.set(bridgeItemKey(b.Name, bridgeWithdrawals, w.ID), w.encode())
}

// execute adds the approvals that are new. A withdrawal that is closed by now is no error: approvers sign while others
// pay.
//
// The approvals before a wrong signature count. So each check of a signature, but for one in a transaction, leaves an
// approval behind, and an approver cannot keep the leader busy with checks.
func (m *ApproveMessage) execute(r *execution, ctx *Context) error {
	now, b, err := r.bridge(m.Bridge)
	if err != nil {
		return err
	}
	approver, _ := ctx.tx.sender.EVMAddress()
	if !now.approvers.hasAddress(approver) {
		return errors.New("not an approver")
	}
	if b, err = r.overlay.current(b); err != nil {
		return err
	}
	added := false
	for i := range m.Withdrawals {
		w, err := b.withdrawal(r.overlay.get, m.Withdrawals[i].ID)
		if err != nil {
			return r.overlay.fail(err)
		}
		if w == nil || slices.ContainsFunc(w.Approvals, func(a Approval) bool { return a.Approver == approver }) {
			continue
		}
		r.overlay.chargeSignature()
		if by, ok := ethsig.Recover(b.withdrawalDigest(now.chainID, w), m.Withdrawals[i].Signature); !ok ||
			by != approver {
			if added {
				break
			}
			return fmt.Errorf("signature is not the sender's over withdrawal %d", w.ID)
		}
		// Without the approvals of approvers that have left, the entry has at most one for each member.
		w.Approvals = slices.DeleteFunc(w.Approvals, func(a Approval) bool {
			return !now.approvers.hasAddress(a.Approver)
		})
		w.Approvals = append(w.Approvals, Approval{approver, m.Withdrawals[i].Signature})
		slices.SortFunc(w.Approvals, func(a, b Approval) int { return a.Approver.Compare(b.Approver) })
		if err := r.overlay.setWithdrawal(b, w); err != nil {
			return err
		}
		added = true
	}
	if !added {
		return errNothingNew
	}
	return nil
}

var errNothingNew = errors.New("nothing new")

// signatureAccesses is how many accesses to the state take as long as the check of a signature in [ethsig].
const signatureAccesses = 200

// chargeSignature counts the check of a signature for the size of the block, not for the transaction's limit.
func (o *overlay) chargeSignature() {
	o.accesses += signatureAccesses
	if o.accessEnd < math.MaxInt {
		o.accessEnd += signatureAccesses
	}
}

// hasAddress reports whether an external wallet is a member. The keys must be sorted.
func (s *SignerSet) hasAddress(a ethsig.Address) bool {
	_, ok := slices.BinarySearchFunc(s.PublicKeys, EVMAccount(a), comparePublicKeys)
	return ok
}
