package evm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Deployment is the creation of a contract.
type Deployment struct {
	Contract ethsig.Address
	Block    uint64
	Tx       [32]byte
}

// Deploy creates a contract with these sets for the baton chain [Config.Chain].
func (c *Client) Deploy(ctx context.Context, sets ledger.Sets) (Deployment, error) {
	r, err := c.execute(ctx, nil, nil, contract.Deploy(c.config.Chain, &sets))
	if err != nil {
		return Deployment{}, err
	}
	if r.ContractAddress == nil {
		return Deployment{}, errors.New("the receipt has no address of a contract")
	}
	return Deployment{Contract: *r.ContractAddress, Block: uint64(r.BlockNumber), Tx: r.TransactionHash}, nil
}

// CheckDeployment returns the block of a transaction if that has created a contract as [Client.Deploy] does. The
// code alone proves nothing: another constructor could have given roles to other keys.
func (c *Client) CheckDeployment(ctx context.Context, address ethsig.Address, tx ethwire.Hash, sets ledger.Sets,
) (block uint64, err error) {
	return ask(ctx, c, func(p *provider) (uint64, error) {
		var r receipt
		var sent struct {
			Input ethwire.Data `json:"input"`
		}
		if err := errors.Join(p.call(ctx, &r, "eth_getTransactionReceipt", tx),
			p.call(ctx, &sent, "eth_getTransactionByHash", tx)); err != nil {
			return 0, fmt.Errorf("read transaction %s: %w", tx, err)
		}
		if r.Status != 1 || r.ContractAddress == nil || *r.ContractAddress != address {
			return 0, fmt.Errorf("transaction %s has not created %s", tx, address)
		}
		if !bytes.Equal(sent.Input, contract.Deploy(c.config.Chain, &sets)) {
			return 0, fmt.Errorf("%s was created with other code, keys or settings", address)
		}
		return uint64(r.BlockNumber), nil
	})
}
