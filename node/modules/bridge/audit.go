package bridge

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Audit compares what the contract of a bridge holds with what it owes (PROTOCOL B22).
type Audit struct {
	Bridge string `json:"bridge"`
	// Executed is the newest event that the chain has executed, and Events the newest one of the contract.
	Executed uint64         `json:"executed"`
	Events   uint64         `json:"events"`
	Assets   []AuditedAsset `json:"assets"`
	// Backed is true if the contract holds enough of every asset.
	Backed bool `json:"backed"`
}

// AuditedAsset has the sums of one asset, decimal.
type AuditedAsset struct {
	Asset string `json:"asset"`
	// Held is what the contract holds. A token that returns no balance counts as 0.
	Held string `json:"held"`
	// Owed is the total of the accounts and the open withdrawals, with the deposits and payments that only the contract
	// has so far.
	Owed string `json:"owed"`
	// Surplus is Held minus Owed. It is negative after a loss.
	Surplus string `json:"surplus"`
}

// AuditedNode is the source of an audit, such as a [client.Client].
type AuditedNode interface {
	Bridges(ctx context.Context) (api.Bridges, error)
	Withdrawal(ctx context.Context, bridge string, id uint64) (api.Withdrawal, error)
}

// auditTries is how often [NewAudit] begins again: either chain may have changed while it was read.
const auditTries = 3

// NewAudit reads both chains, the external one up to its newest block. It returns [ErrDiverged] if the contract's
// events do not continue those of the chain.
func NewAudit(ctx context.Context, node AuditedNode, name string, contract External) (*Audit, error) {
	for try := 1; ; try++ {
		all, err := node.Bridges(ctx)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all.Bridges, func(b api.Bridge) bool { return b.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("%w: %s", ledger.ErrNoBridge, name)
		}
		a, err := new(backlog).audit(ctx, &all.Bridges[i], contract, func(id uint64) (api.Withdrawal, error) {
			w, err := node.Withdrawal(ctx, name, id)
			if client.IsCode(err, api.CodeNotFound) {
				err = nil
			}
			return w, err
		})
		if !errors.Is(err, ErrDiverged) || try == auditTries {
			return a, err
		}
	}
}

// backlog has the events of a contract after those that the chain has executed, final or not. Hacked processors can
// keep a theft from the chain, so an audit reads these events itself.
type backlog []ledger.Event

// audit updates the backlog, and compares both chains. withdrawal returns the zero value for an unknown id.
func (l *backlog) audit(ctx context.Context, b *api.Bridge, contract External,
	withdrawal func(id uint64) (api.Withdrawal, error),
) (*Audit, error) {
	tokens := make([]ethsig.Address, len(b.Assets))
	owed := make([]*big.Int, len(b.Assets))
	for i, a := range b.Assets {
		var supply, open chain.Amount
		if err := errors.Join(tokens[i].UnmarshalText([]byte(a.Token)), supply.UnmarshalText([]byte(a.Supply)),
			open.UnmarshalText([]byte(a.Open))); err != nil {
			return nil, fmt.Errorf("the node's answer about %s: %w", a.Asset, err)
		}
		owed[i] = new(big.Int).Add(supply.Big(), open.Big())
	}
	held, err := contract.Holdings(ctx, tokens)
	if err != nil {
		return nil, fmt.Errorf("read the contract's holdings: %w", err)
	}
	if err := l.read(ctx, b, contract, held); err != nil {
		return nil, err
	}
	for _, e := range *l {
		switch i := slices.Index(tokens, e.Token); {
		case i >= 0 && e.Kind == ledger.KindDeposit:
			owed[i].Add(owed[i], e.Amount.Big())
		case i >= 0 && e.Paid:
			w, err := withdrawal(e.Withdrawal)
			if err != nil {
				return nil, err
			}
			if ordered(&w, b.Assets[i].Asset, &e) {
				owed[i].Sub(owed[i], e.Amount.Big())
			}
		}
	}
	out := &Audit{Bridge: b.Name, Executed: b.Events, Events: held.Events, Backed: true}
	for i, a := range b.Assets {
		amount := held.Amounts[tokens[i]]
		surplus := new(big.Int).Sub(amount.Big(), owed[i])
		out.Assets = append(out.Assets, AuditedAsset{a.Asset, amount.String(), owed[i].String(), surplus.String()})
		out.Backed = out.Backed && surplus.Sign() >= 0
	}
	return out, nil
}

// ordered reports whether an event is the payment of a withdrawal. Any other payment does not lower the debt.
func ordered(w *api.Withdrawal, asset string, e *ledger.Event) bool {
	if w.State == api.WithdrawalPaid { // the chain has executed the event since the audit began
		return w.ExternalBlock == e.At
	}
	return w.Asset == asset && w.To == e.To.String() && w.Amount == e.Amount.String()
}

// read updates the backlog. It returns [ErrDiverged] unless the result leads from the chain's history to that of held.
// It keeps what it has read before another error.
func (l *backlog) read(ctx context.Context, b *api.Bridge, contract External, held *evm.Holdings) error {
	*l = slices.DeleteFunc(*l, func(e ledger.Event) bool { return e.ID <= b.Events })
	for b.Events+uint64(len(*l)) < held.Events {
		events, err := contract.EventsUntil(ctx, b.Events+uint64(len(*l)), b.Start, held.Block, batch)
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
		history = (*l)[i].Extend(history)
	}
	if history != held.History {
		*l = nil
		return ErrDiverged
	}
	return nil
}
