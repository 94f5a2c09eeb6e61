package evm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Deployment identifies a deployed contract, and the block and transaction that created it.
type Deployment struct {
	Contract ethsig.Address
	Block    uint64
	Tx       [32]byte
}

// Deploy deploys a bridge contract for the baton chain [Config.Chain], with the given initial keys and settings.
func (c *Client) Deploy(ctx context.Context, sets ledger.Sets) (Deployment, error) {
	r, err := c.sendAndWait(ctx, nil, nil, contract.EncodeDeploy(c.config.Chain, &sets))
	if err != nil {
		return Deployment{}, err
	}
	if r.ContractAddress == nil {
		return Deployment{}, errors.New("deployment receipt contains no contract address")
	}
	return Deployment{Contract: *r.ContractAddress, Block: uint64(r.BlockNumber), Tx: r.TransactionHash}, nil
}

// CheckDeployment verifies that transaction tx created the contract at address exactly as [Client.Deploy] would with
// these sets, and returns the transaction's block number. Comparing the deployed code would not be enough, because a
// modified constructor could have granted roles to other keys.
func (c *Client) CheckDeployment(ctx context.Context, address ethsig.Address, tx ethwire.Hash, sets ledger.Sets,
) (block uint64, err error) {
	return query(ctx, c, func(p *provider) (uint64, error) {
		var r receipt
		var sent struct {
			Input ethwire.Data `json:"input"`
		}
		if err := errors.Join(p.call(ctx, &r, "eth_getTransactionReceipt", tx),
			p.call(ctx, &sent, "eth_getTransactionByHash", tx)); err != nil {
			return 0, fmt.Errorf("read transaction %s: %w", tx, err)
		}
		if r.Status != 1 || r.ContractAddress == nil || *r.ContractAddress != address {
			return 0, fmt.Errorf("transaction %s did not create contract %s", tx, address)
		}
		if !bytes.Equal(sent.Input, contract.EncodeDeploy(c.config.Chain, &sets)) {
			return 0, fmt.Errorf("contract %s was deployed with different code, keys or settings", address)
		}
		return uint64(r.BlockNumber), nil
	})
}
