package roles

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Audit is the result of comparing the funds that a bridge contract holds with the funds that it owes (PROTOCOL B22).
type Audit struct {
	Bridge string `json:"bridge"`
	// Executed is the id of the latest contract event that the chain has executed. Events is the id of the latest
	// event that the contract has emitted.
	Executed uint64         `json:"executed"`
	Events   uint64         `json:"events"`
	Assets   []AuditedAsset `json:"assets"`
	// Backed is false if the contract holds too little of some asset. It is nil if that is unknown, because the other
	// assets are backed and a token's balance is unreadable.
	Backed *bool `json:"backed"`
}

// Err returns [ErrShortfall] if an asset is not backed, another error if a balance is unknown, and otherwise nil.
func (a *Audit) Err() error {
	var unknown []error
	for _, x := range a.Assets {
		if strings.HasPrefix(x.Surplus, "-") {
			return ErrShortfall
		}
		if x.Unreadable != "" {
			unknown = append(unknown, fmt.Errorf("the contract's balance of %s is unknown: %s", x.Asset, x.Unreadable))
		}
	}
	return errors.Join(unknown...)
}

// AuditedAsset contains the audited totals for one asset, as decimal strings.
type AuditedAsset struct {
	Asset string `json:"asset"`
	// Held is the contract's balance. It is empty if the balance is unreadable, and so is Surplus.
	Held string `json:"held,omitempty"`
	// Owed is the sum of all account balances and open withdrawals, adjusted for deposits and payments that the
	// contract has recorded but the chain has not yet executed.
	Owed string `json:"owed"`
	// Surplus is Held minus Owed. It is negative after a loss.
	Surplus string `json:"surplus,omitempty"`
	// Unreadable says why the balance could not be read.
	Unreadable string `json:"unreadable,omitempty"`
}

// AuditedNode provides the chain's side of an audit. [client.Client] implements it.
type AuditedNode interface {
	Bridges(ctx context.Context) (api.Bridges, error)
	Payout(ctx context.Context, bridge string, id block.Hash) (api.Withdrawal, error)
}

// auditAttempts is the number of attempts that [NewAudit] makes before it reports a divergence. Either chain may
// advance while it is being read, which can look like a divergence.
const auditAttempts = 3

// NewAudit audits the named bridge, reading the external chain up to its latest block. It returns an error if the
// contract's event history does not extend the history that the chain has executed.
func NewAudit(ctx context.Context, node AuditedNode, name string, contract ContractClient) (*Audit, error) {
	for try := 1; ; try++ {
		all, err := node.Bridges(ctx)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all.Bridges, func(b api.Bridge) bool { return b.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("%w: %s", ledger.ErrNoBridge, name)
		}
		a, err := new(eventBacklog).audit(ctx, &all.Bridges[i], contract, func(id block.Hash) (api.Withdrawal, error) {
			w, err := node.Payout(ctx, name, id)
			if client.IsCode(err, api.CodeNotFound) {
				err = nil
			}
			return w, err
		})
		if !errors.Is(err, errDiverged) || try == auditAttempts {
			return a, err
		}
	}
}

// eventBacklog holds the contract events, final or not, that the chain has not yet executed. An audit fetches these
// events directly from the contract, because compromised processors could hide a theft by keeping its event off the
// chain.
type eventBacklog []ledger.Event

// audit updates the backlog and compares the contract's holdings with what it owes. The withdrawal callback must
// return the zero value for an unknown payout id.
func (l *eventBacklog) audit(ctx context.Context, b *api.Bridge, contract ContractClient,
	withdrawal func(id block.Hash) (api.Withdrawal, error),
) (*Audit, error) {
	tokens := make([]ethsig.Address, len(b.Assets))
	owed := make([]*big.Int, len(b.Assets))
	for i, a := range b.Assets {
		var supply, open chain.Amount
		if err := errors.Join(tokens[i].UnmarshalText([]byte(a.Token)), supply.UnmarshalText([]byte(a.Supply)),
			open.UnmarshalText([]byte(a.Open))); err != nil {
			return nil, fmt.Errorf("invalid response from node for asset %s: %w", a.Asset, err)
		}
		owed[i] = new(big.Int).Add(supply.Big(), open.Big())
	}
	held, err := contract.Holdings(ctx, tokens)
	if err != nil {
		return nil, fmt.Errorf("read the contract's holdings: %w", err)
	}
	if err := l.refresh(ctx, b, contract, held); err != nil {
		return nil, err
	}
	for _, e := range *l {
		switch i := slices.Index(tokens, e.Token); {
		case i >= 0 && e.Kind == ledger.KindDeposit:
			owed[i].Add(owed[i], e.Amount.Big())
		case i >= 0 && e.Paid:
			w, err := withdrawal(e.Payout)
			if err != nil {
				return nil, err
			}
			if isOrderedPayment(&w, b.Assets[i].Asset, &e) {
				owed[i].Sub(owed[i], e.Amount.Big())
			}
		}
	}
	out := &Audit{Bridge: b.Name, Executed: b.Events, Events: held.Events}
	for i, a := range b.Assets {
		x := AuditedAsset{Asset: a.Asset, Owed: owed[i].String()}
		if err := held.Unreadable[tokens[i]]; err != nil {
			x.Unreadable = err.Error()
		} else {
			amount := held.Amounts[tokens[i]]
			x.Held, x.Surplus = amount.String(), new(big.Int).Sub(amount.Big(), owed[i]).String()
		}
		out.Assets = append(out.Assets, x)
	}
	if err := out.Err(); err == nil || errors.Is(err, ErrShortfall) {
		out.Backed = new(err == nil)
	}
	return out, nil
}

// isOrderedPayment reports whether event e is the payment that the chain ordered for withdrawal w. Only such a payment
// reduces what the contract owes.
func isOrderedPayment(w *api.Withdrawal, asset string, e *ledger.Event) bool {
	if w.State == api.WithdrawalPaid { // the chain executed the event after the audit started
		return w.ExternalBlock == e.At
	}
	open := w.State == api.WithdrawalOpen || w.State == api.WithdrawalApproved
	return open && w.Asset == asset && w.To == e.To.String() && w.Amount == e.Amount.String()
}

// refresh drops executed events from the backlog and fetches new ones. It returns errDiverged unless applying the
// backlog to the chain's history hash yields held.History. After any other error, the events fetched so far are kept
// for the next call.
func (l *eventBacklog) refresh(ctx context.Context, b *api.Bridge, contract ContractClient, held *evm.Holdings) error {
	*l = slices.DeleteFunc(*l, func(e ledger.Event) bool { return e.ID <= b.Events })
	for b.Events+uint64(len(*l)) < held.Events {
		events, err := contract.EventsUntil(ctx, b.Events+uint64(len(*l)), b.Start, held.Block, maxBatchSize)
		if err != nil {
			return fmt.Errorf("read events: %w", err)
		}
		if len(events) == 0 {
			break
		}
		*l = append(*l, events...)
	}
	history := b.History
	for i := range *l {
		history = (*l)[i].ExtendHash(history)
	}
	if history != held.History {
		*l = nil
		return errDiverged
	}
	return nil
}
