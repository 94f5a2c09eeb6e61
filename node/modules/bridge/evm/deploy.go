package evm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Deployment identifies a deployed contract, and the block and transaction that created it.
type Deployment struct {
	Contract ethsig.Address
	Block    uint64
	Tx       [32]byte
}

// Deploy deploys a bridge contract for the baton chain [Config.Chain], with the given initial keys and settings. The
// contract may exist only if the error is an [UnknownOutcomeError].
func (c *Client) Deploy(ctx context.Context, sets ledger.Sets) (Deployment, error) {
	if err := c.checkBlockNumbers(ctx); err != nil {
		return Deployment{}, err
	}
	r, err := c.sendAndWait(ctx, once, nil, nil, contract.EncodeDeploy(c.config.Chain, &sets))
	if err != nil {
		return Deployment{}, err
	}
	if r.ContractAddress == nil {
		return Deployment{}, &UnknownOutcomeError{
			Hashes: []ethwire.Hash{r.TransactionHash}, Reason: errors.New("the receipt contains no contract address"),
		}
	}
	return Deployment{Contract: *r.ContractAddress, Block: uint64(r.BlockNumber), Tx: r.TransactionHash}, nil
}

// checkBlockNumbers returns an error if a contract sees other block numbers than those of the chain's logs. On
// Arbitrum, for example, it sees those of the parent chain, and [Client.PendingCalls] would search in vain.
func (c *Client) checkBlockNumbers(ctx context.Context) error {
	var head, seen uint64
	err := c.tryProviders(ctx, func(p *provider) (err error) {
		if head, err = p.finalBlock(ctx, finality{tag: latest}); err != nil {
			return err
		}
		var out ethwire.Data
		err = p.call(ctx, &out, "eth_call", map[string]any{"data": ethwire.Data(contract.BlockNumberProbe)},
			ethwire.Quantity(head))
		w := &contract.Words{Data: out}
		seen = w.Uint(0)
		return checkDecoded(w, err)
	})
	switch {
	case err != nil:
		return fmt.Errorf("check which block numbers a contract sees: %w", err)
	case seen != head && seen != head+1: // some nodes run a call as if it were in the next block
		return fmt.Errorf("chain %d is not supported: as on Arbitrum, its contracts see another chain's block numbers "+
			"(%d in block %d), so held payments could not be found", c.config.ChainID, seen, head)
	}
	return nil
}

// FindDeployment returns the contract that transaction tx has created. It verifies that tx did so exactly as
// [Client.Deploy] would with these sets. Comparing the deployed code would not be enough, because a modified
// constructor could have granted roles to other keys.
func (c *Client) FindDeployment(ctx context.Context, tx ethwire.Hash, sets ledger.Sets) (Deployment, error) {
	return query(ctx, c, func(p *provider) (Deployment, error) {
		var r receipt
		var sent struct {
			Input ethwire.Data `json:"input"`
		}
		if err := errors.Join(p.call(ctx, &r, "eth_getTransactionReceipt", tx),
			p.call(ctx, &sent, "eth_getTransactionByHash", tx)); errors.Is(err, errNull) {
			return Deployment{}, fmt.Errorf("transaction %s has not been mined", tx)
		} else if err != nil {
			return Deployment{}, fmt.Errorf("read transaction %s: %w", tx, err)
		}
		if err := r.check(); err != nil {
			return Deployment{}, fmt.Errorf("read transaction %s: %w", tx, err)
		}
		if *r.Status != 1 || r.ContractAddress == nil {
			return Deployment{}, fmt.Errorf("transaction %s did not create a contract", tx)
		}
		if !bytes.Equal(sent.Input, contract.EncodeDeploy(c.config.Chain, &sets)) {
			return Deployment{}, fmt.Errorf("contract %s was deployed with different code, keys or settings",
				r.ContractAddress)
		}
		return Deployment{Contract: *r.ContractAddress, Block: uint64(r.BlockNumber), Tx: tx}, nil
	})
}

// CheckDeployment is like [Client.FindDeployment] for a known address, and returns the transaction's block number.
func (c *Client) CheckDeployment(ctx context.Context, address ethsig.Address, tx ethwire.Hash, sets ledger.Sets,
) (block uint64, err error) {
	d, err := c.FindDeployment(ctx, tx, sets)
	if err == nil && d.Contract != address {
		return 0, fmt.Errorf("transaction %s did not create contract %s", tx, address)
	}
	return d.Block, err
}
