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

// At returns a client for another contract of the same external chain. It shares the connections of c.
func (c *Client) At(address ethsig.Address) *Client {
	other := &Client{config: c.config, finality: c.finality, http: c.http, providers: c.providers}
	other.config.Contract = address
	other.outbox.flight = make(map[uint64]*transaction)
	other.outbox.asking = make(chan struct{}, 1)
	return other
}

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
	return Deployment{*r.ContractAddress, uint64(r.BlockNumber), r.TransactionHash}, nil
}

// CheckDeployment returns the block of a transaction if that has created the client's contract as [Client.DeployFrom]
// does. The code alone proves nothing: another constructor could have given roles to other keys.
func (c *Client) CheckDeployment(ctx context.Context, tx [32]byte, origin contract.Origin,
	sets ledger.Sets,
) (block uint64, err error) {
	var r receipt
	var sent struct {
		Input ethwire.Data `json:"input"`
	}
	if err := c.try(ctx, func(p *provider) error {
		return errors.Join(p.call(ctx, &r, "eth_getTransactionReceipt", ethwire.Hash(tx)),
			p.call(ctx, &sent, "eth_getTransactionByHash", ethwire.Hash(tx)))
	}); err != nil {
		return 0, fmt.Errorf("read transaction %s: %w", ethwire.Hash(tx), err)
	}
	if r.Status != 1 || r.ContractAddress == nil || *r.ContractAddress != c.config.Contract {
		return 0, fmt.Errorf("transaction %s has not created %s", ethwire.Hash(tx), c.config.Contract)
	}
	if !bytes.Equal(sent.Input, contract.DeployFrom(c.config.Chain, origin, &sets)) {
		return 0, fmt.Errorf("%s was created with other code, keys, tokens or origin", c.config.Contract)
	}
	return uint64(r.BlockNumber), nil
}
