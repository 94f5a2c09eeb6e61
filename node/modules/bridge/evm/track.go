package evm

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// TrackDeposit returns the state of the deposit in a transaction. b is the bridge as the baton chain has it. The client
// must have the finality of the listeners.
func (c *Client) TrackDeposit(ctx context.Context, b *api.Bridge, tx [32]byte) (d api.Deposit, err error) {
	err = c.try(ctx, func(p *provider) error {
		d = api.Deposit{Tx: ethwire.Hash(tx).String(), State: api.DepositPending, Amounts: []api.DepositAmount{}}
		var r struct {
			BlockNumber ethwire.Quantity `json:"blockNumber"`
			Logs        []ethwire.Log    `json:"logs"`
		}
		switch err := p.call(ctx, &r, "eth_getTransactionReceipt", ethwire.Hash(tx)); {
		case errors.Is(err, errNull):
			return nil
		case err != nil:
			return err
		}
		d.Block = uint64(r.BlockNumber)
		d.Amounts = depositsIn(b, r.Logs)
		return c.setDepositState(ctx, p, b, &d)
	})
	return d, err
}

// depositsIn returns the deposits among the logs of a transaction. Any contract can write logs that look like them.
func depositsIn(b *api.Bridge, logs []ethwire.Log) []api.DepositAmount {
	amounts := []api.DepositAmount{}
	for i := range logs {
		e, _, err := contract.DecodeLog(&logs[i])
		if err != nil || e.Kind != ledger.KindDeposit || !slices.Contains(b.Contracts(), logs[i].Address.String()) {
			continue
		}
		amount := api.DepositAmount{Event: e.ID, Account: e.Account.String(), Amount: e.Amount.String()}
		for j := range b.Assets {
			if b.Assets[j].Token == e.Token.String() {
				amount.Asset = b.Assets[j].Asset
			}
		}
		amounts = append(amounts, amount)
	}
	return amounts
}

// setDepositState sets the state of a transaction that is in a block. The id of an executed event is not enough for
// "credited": after a fork the chain may have executed another event with this id (PROTOCOL B27).
func (c *Client) setDepositState(ctx context.Context, p *provider, b *api.Bridge, d *api.Deposit) error {
	if len(d.Amounts) == 0 {
		d.State = api.DepositFailed
		return nil
	}
	head, err := p.head(ctx, latest)
	if err != nil {
		return err
	}
	if d.Amounts[len(d.Amounts)-1].Event <= b.Events && b.At <= head {
		history, err := c.history(ctx, p, b.Events, b.At)
		if err != nil && !errors.Is(err, ErrNoEvent) {
			return err
		}
		d.State = api.DepositCredited
		if history != b.History {
			d.State = api.DepositDisputed
		}
		return nil
	}
	final, err := p.final(ctx, c.finality)
	d.State = api.DepositFinal
	if d.Block > final {
		d.State = api.DepositMined
		d.BlocksLeft = d.Block - final
	}
	return err
}

// Ending is the event with which the contract has ended a withdrawal.
type Ending struct {
	// Tx is the hash of its transaction, with 0x.
	Tx string
	// Paid is false if the receiver has refused the payment, or a group has stopped it.
	Paid bool
}

// Ending returns the end of a withdrawal in the blocks from..to, final or not. Later blocks than the newest one are
// ignored. It returns [ErrNoEvent] if there is none.
func (c *Client) Ending(ctx context.Context, id, from, to uint64) (end Ending, err error) {
	err = c.try(ctx, func(p *provider) error {
		head, err := p.head(ctx, latest)
		if err != nil {
			return err
		}
		for next, last := from, min(to, head); next <= last; {
			var logs []ethwire.Log
			if logs, next, err = p.logs(ctx, c.config.Contract, next, last); err != nil {
				return err
			}
			for i := range logs {
				if e, _, err := contract.DecodeLog(&logs[i]); err == nil && e.Kind == ledger.KindDone &&
					e.Withdrawal == id {
					end = Ending{Tx: logs[i].TransactionHash.String(), Paid: e.Paid}
					return nil
				}
			}
		}
		return fmt.Errorf("%w that ends withdrawal %d", ErrNoEvent, id)
	})
	return end, err
}
