package bridge

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/bridge/evm"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// Audit compares the assets on the chain with what the contract of a bridge holds (PROTOCOL B1).
type Audit struct {
	Bridge string `json:"bridge"`
	// Height is the height of this chain, and Block the height of the external chain.
	Height uint64 `json:"height"`
	Block  uint64 `json:"block"`
	// Executed is the newest event that the chain has executed, and Events the newest one of the contract.
	Executed uint64         `json:"executed"`
	Events   uint64         `json:"events"`
	Assets   []AuditedAsset `json:"assets"`
	// Backed is true if the contract holds enough of every asset.
	Backed bool `json:"backed"`
}

// AuditedAsset has the sums of one asset.
type AuditedAsset struct {
	Asset string `json:"asset"`
	// Supply is what all accounts of the chain hold, and Open what open withdrawals will pay.
	Supply string `json:"supply"`
	Open   string `json:"open"`
	// Deposited and Paid are in events that the chain has not executed yet.
	Deposited string `json:"deposited"`
	Paid      string `json:"paid"`
	// Held is what the contract holds. It should be Supply + Open + Deposited - Paid. It may be more, if somebody has
	// sent assets that no account could receive.
	Held    string `json:"held"`
	Missing string `json:"missing"`
}

// auditTries is how often [NewAudit] begins again because one of the chains has changed meanwhile.
const auditTries = 10

var errChanged = errors.New("the chains changed during the audit")

// NewAudit reads both chains. contract must read the newest external block, whether it is final or not.
func NewAudit(ctx context.Context, c *client.Client, name string, contract *evm.Client) (*Audit, error) {
	for try := 1; ; try++ {
		a, err := newAudit(ctx, c, name, contract)
		if err == nil || !errors.Is(err, errChanged) || try == auditTries {
			return a, err
		}
	}
}

func newAudit(ctx context.Context, c *client.Client, name string, contract *evm.Client) (*Audit, error) {
	all, err := c.Bridges(ctx)
	if err != nil {
		return nil, err
	}
	b := findBridge(all.Bridges, name)
	if b == nil {
		return nil, fmt.Errorf("the chain has no bridge %q", name)
	}
	tokens := make([]ethsig.Address, len(b.Assets))
	for i := range b.Assets {
		if tokens[i], err = ethsig.ParseAddress(b.Assets[i].Token); err != nil {
			return nil, fmt.Errorf("asset %s: %w", b.Assets[i].Asset, err)
		}
	}
	held, err := contract.Holdings(ctx, tokens)
	if err != nil {
		return nil, fmt.Errorf("read the contract: %w", err)
	}
	ahead, err := sumEvents(ctx, c, b, contract, held)
	if err != nil {
		return nil, err
	}
	a := &Audit{
		Bridge: b.Name, Height: uint64(all.Height), Block: held.Block, Executed: b.Events, Events: held.Events,
		Backed: true,
		Assets: make([]AuditedAsset, len(b.Assets)),
	}
	for i := range b.Assets {
		if a.Assets[i], err = auditAsset(&b.Assets[i], ahead.deposited[tokens[i]], ahead.paid[b.Assets[i].Asset],
			held.Amounts[tokens[i]]); err != nil {
			return nil, err
		}
		a.Backed = a.Backed && a.Assets[i].Missing == "0"
	}
	return a, nil
}

func findBridge(all []wire.Bridge, name string) *wire.Bridge {
	for i := range all {
		if all[i].Name == name {
			return &all[i]
		}
	}
	return nil
}

// aheadSums are the amounts in events that the chain has not executed yet.
type aheadSums struct {
	deposited map[ethsig.Address]chain.Amount
	paid      map[string]chain.Amount
}

// sumEvents reads the events after those that the chain has executed, and verifies that they lead to the contract's
// history.
func sumEvents(ctx context.Context, c *client.Client, b *wire.Bridge, contract *evm.Client,
	held *evm.Holdings,
) (*aheadSums, error) {
	sums := &aheadSums{deposited: map[ethsig.Address]chain.Amount{}, paid: map[string]chain.Amount{}}
	history := [32]byte(b.History)
	last := b.Events
	at := b.At
	for last < held.Events {
		events, err := contract.Events(ctx, last, at, int(min(batch, held.Events-last)))
		if err != nil {
			return nil, fmt.Errorf("read events: %w", err)
		}
		if len(events) == 0 {
			return nil, errChanged
		}
		for i := range events {
			e := &events[i]
			history = e.Extend(history)
			last = e.ID
			at = e.At
			if err := sums.add(ctx, c, b.Name, e); err != nil {
				return nil, err
			}
		}
	}
	if last > held.Events || history != held.History {
		return nil, fmt.Errorf("%w: the history of event %d is %x on the contract, and %x follows from the chain",
			errChanged, last, held.History, history)
	}
	return sums, nil
}

func (s *aheadSums) add(ctx context.Context, c *client.Client, bridge string, e *chain.BridgeEvent) error {
	switch {
	case e.Kind == chain.EventDeposit:
		s.deposited[e.Token], _ = s.deposited[e.Token].Add(e.Amount) // no overflow: the contract holds the sum
	case e.Kind == chain.EventDone && e.Paid:
		w, err := c.Withdrawal(ctx, bridge, e.Withdrawal)
		if err != nil {
			return fmt.Errorf("read withdrawal %d: %w", e.Withdrawal, err)
		}
		if w.State == wire.WithdrawalClosed {
			return errChanged // the chain has executed the event
		}
		amount, err := chain.ParseAmount(w.Amount)
		if err != nil {
			return fmt.Errorf("withdrawal %d: %w", e.Withdrawal, err)
		}
		s.paid[w.Asset], _ = s.paid[w.Asset].Add(amount)
	}
	return nil
}

func auditAsset(a *wire.BridgeAsset, deposited, paid, held chain.Amount) (AuditedAsset, error) {
	out := AuditedAsset{
		Asset: a.Asset, Supply: a.Supply, Open: a.Open, Deposited: deposited.String(), Paid: paid.String(),
		Held: held.String(), Missing: "0",
	}
	supply, err1 := chain.ParseAmount(a.Supply)
	open, err2 := chain.ParseAmount(a.Open)
	if err := errors.Join(err1, err2); err != nil {
		return out, fmt.Errorf("asset %s: %w", a.Asset, err)
	}
	owed, fits1 := supply.Add(open)
	owed, fits2 := owed.Add(deposited)
	has, fits3 := held.Add(paid)
	if !fits1 || !fits2 || !fits3 {
		return out, fmt.Errorf("asset %s: the sums exceed 256 bits", a.Asset)
	}
	if missing, more := owed.Sub(has); more {
		out.Missing = missing.String()
	}
	return out, nil
}
