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

// DeployFrom is [Client.Deploy] for a running chain.
func (c *Client) DeployFrom(ctx context.Context, origin contract.Origin, sets ledger.Sets) (Deployment, error) {
	r, err := c.execute(ctx, nil, nil, contract.DeployFrom(c.config.Chain, origin, &sets))
	if err != nil {
		return Deployment{}, err
	}
	if r.ContractAddress == nil {
		return Deployment{}, errors.New("the receipt has no address of a contract")
	}
	d := Deployment{Contract: *r.ContractAddress, Tx: r.TransactionHash}
	d.Block, err = c.CheckDeployment(ctx, d.Contract, d.Tx, origin, sets) // only one provider has named the address
	return d, err
}

// CheckDeployment returns the block of a transaction if that has created a contract as [Client.DeployFrom] does. The
// code alone proves nothing: another constructor could have given roles to other keys.
func (c *Client) CheckDeployment(ctx context.Context, address ethsig.Address, tx ethwire.Hash, origin contract.Origin,
	sets ledger.Sets,
) (block uint64, err error) {
	if _, err := c.newest(ctx, finality{tag: latest}); err != nil { // a provider may not have the block yet
		return 0, err
	}
	return agree(ctx, c, func(p *provider) (uint64, error) {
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
		if !bytes.Equal(sent.Input, contract.DeployFrom(c.config.Chain, origin, &sets)) {
			return 0, fmt.Errorf("%s was created with other code, keys, tokens or origin", address)
		}
		return uint64(r.BlockNumber), nil
	})
}
