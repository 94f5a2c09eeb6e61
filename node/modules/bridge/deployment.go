package bridge

import (
	"cmp"
	"fmt"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Deployment is a bridge for the genesis file of a new chain. It implements config.NewBridge.
type Deployment struct {
	// Bridge gets its Contract and Start from Create. A zero FeeAccount means the processor's account.
	Bridge ledger.Config
	// Create creates the contract with these sets.
	Create func(sets ledger.Sets) (evm.Deployment, error)
}

// Name returns the name of the bridge.
func (d Deployment) Name() string { return d.Bridge.Name }

// AddTo adds the bridge with a made-up contract, so that all else can be checked before the contract costs anything.
func (d Deployment) AddTo(g *chain.Genesis) {
	b := d.Bridge
	b.FeeAccount = cmp.Or(b.FeeAccount, g.Processor.PublicKey)
	b.Contract = ethsig.Address{1}
	b.Start = 1
	ledger.SetBridges(g, append(ledger.Bridges(g), b)...)
}

// Deploy creates the contract for the keys of g, and puts it in place of the made-up one.
func (d Deployment) Deploy(g *chain.Genesis) (contract ethsig.Address, start uint64, err error) {
	sets, ok := ledger.GenesisSets(g, d.Name())
	if !ok {
		return contract, 0, fmt.Errorf("the genesis has no bridge %s", d.Name())
	}
	b := ledger.Bridges(g).Bridge(d.Name())
	created, err := d.Create(sets)
	b.Contract = created.Contract
	b.Start = created.Block
	return b.Contract, b.Start, err
}
