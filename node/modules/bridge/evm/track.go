package evm

import (
	"cmp"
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
		if err != nil || e.Kind != ledger.KindDeposit || logs[i].Address.String() != b.Contract {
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
		history, err := c.history(ctx, p, b.Events, head)
		if err != nil {
			return err
		}
		d.State = api.DepositCredited
		if history.Hash != b.History {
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
	ledger.Event
}

// Ending returns the end of a withdrawal in the blocks from..to, final or not. Later blocks than the newest one are
// ignored. It returns [ErrNoLog] if there is none.
func (c *Client) Ending(ctx context.Context, id, from, to uint64) (Ending, error) {
	head, err := c.newest(ctx, finality{tag: latest})
	if err != nil {
		return Ending{}, err
	}
	return agree(ctx, c, func(p *provider) (Ending, error) {
		logs, err := p.logs(ctx, c.config.Contract, contract.EndTopics(id), from, min(to, head), 1)
		if len(logs) == 0 {
			return Ending{}, cmp.Or(err, fmt.Errorf("%w that ends withdrawal %d", ErrNoLog, id))
		}
		e, _, err := contract.DecodeLog(&logs[0])
		return Ending{logs[0].TransactionHash.String(), e}, err
	})
}

// Pays reports whether the event is the payment of an open withdrawal of this bridge.
func (e *Ending) Pays(b *api.Bridge, w *api.Withdrawal) bool {
	sameAsset := func(a api.BridgeAsset) bool { return a.Asset == w.Asset && a.Token == e.Token.String() }
	return e.Paid && e.To.String() == w.To && e.Amount.String() == w.Amount && slices.ContainsFunc(b.Assets, sameAsset)
}
