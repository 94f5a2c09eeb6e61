// Package bridgecluster adds a bridge to a [localnet.Cluster].
//
// The names in this package are not part of baton's stable API, and may change in any release.
package bridgecluster

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
	"github.com/baton-ha/baton/node/modules/bridge/setup"
)

// The names of the bridge and of the asset that [Add] creates.
const (
	Name  = "eth"
	Asset = "ETH"
)

// Add deploys a bridge contract, adds the bridge to the files that Init wrote, and appends the bridge's nodes to
// Roles. These nodes run without a supervisor. It returns the config for a contract client that uses payer's key, and
// the number of the block in which the contract was deployed.
func Add(ctx context.Context, c *localnet.Cluster,
	program config.Program, binary []string, link config.Bridge, payer *ethkey.PrivateKey,
) (contract evm.Config, start uint64, err error) {
	program.Modules = []chain.Module{ledger.Module{}}
	contract = evm.Config{URLs: link.RPC, Chain: c.Genesis.ChainID, Finality: "latest", Key: payer}
	if contract.ChainID, err = evm.ChainID(ctx, link.RPC); err != nil {
		return contract, 0, fmt.Errorf("external chain: %w", err)
	}
	deployer, err := evm.New(contract)
	if err != nil {
		return contract, 0, err
	}
	defer deployer.Close()
	dir := filepath.Dir(c.Nodes[0].Dir)
	added, err := setup.AddBridge(program, setup.Options{
		Dir:  dir,
		Link: link,
		Bridge: roles.Deployment{
			Bridge: ledger.Config{
				Name: Name, ChainID: contract.ChainID, PayGas: 300_000,
				Assets: []ledger.Asset{{Asset: Asset, MinWithdraw: chain.NewAmount(1)}},
			},
			Create: func(sets ledger.Sets) (evm.Deployment, error) {
				d, err := deployer.Deploy(ctx, sets)
				contract.Contract = d.Contract
				start = d.Block
				return d, err
			},
		},
	})
	if err != nil {
		return contract, 0, err
	}
	for _, path := range added.Configs {
		cfg, err := program.Load(path)
		if err != nil {
			return contract, 0, err
		}
		command := slices.Concat(binary, []string{"run", "--no-supervise", "--config", path})
		c.AddRole(path, "http://"+cfg.API.Listen, command...)
	}
	c.Genesis, err = program.LoadGenesis(filepath.Join(dir, "genesis.json"))
	return contract, start, err
}
