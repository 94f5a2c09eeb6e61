package roles

import (
	"cmp"
	"fmt"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Deployment describes a bridge to deploy and add to the genesis file of a new chain. It implements setup.Deployer.
type Deployment struct {
	// Bridge is the bridge's configuration. Its Contract and Start fields are filled in from the result of Create. A
	// zero FeeAccount defaults to the processor's account.
	Bridge ledger.Config
	// Create deploys the contract with the given initial keys and settings.
	Create func(sets ledger.Sets) (evm.Deployment, error)
}

// Name returns the name of the bridge.
func (d Deployment) Name() string { return d.Bridge.Name }

// AddTo adds the bridge to g with a placeholder contract address, so that the rest of the genesis file can be
// validated before any gas is spent on the deployment.
func (d Deployment) AddTo(g *chain.Genesis) {
	b := d.Bridge
	b.FeeAccount = cmp.Or(b.FeeAccount, g.Processor.PublicKey)
	b.Contract = ethsig.Address{1}
	b.Start = 1
	ledger.SetBridges(g, append(ledger.Bridges(g), b)...)
}

// Deploy deploys the contract with the keys in g, and replaces the placeholder from AddTo with the real address and
// start block.
func (d Deployment) Deploy(g *chain.Genesis) (contract ethsig.Address, start uint64, err error) {
	sets, ok := ledger.GenesisSets(g, d.Name())
	if !ok {
		return contract, 0, fmt.Errorf("bridge %s not found in the genesis file", d.Name())
	}
	b := ledger.Bridges(g).Bridge(d.Name())
	created, err := d.Create(sets)
	b.Contract = created.Contract
	b.Start = created.Block
	return b.Contract, b.Start, err
}
