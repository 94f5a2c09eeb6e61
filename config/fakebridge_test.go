package config

import (
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// fakeBridge is a [NewBridge] that calls Create instead of deploying a contract.
type fakeBridge struct {
	Bridge ledger.Config
	Create func(ledger.Sets) (fakeContract, error)
}

type fakeContract struct {
	Contract ethsig.Address
	Block    uint64
}

func (f fakeBridge) Name() string { return f.Bridge.Name }

func (f fakeBridge) AddTo(g *chain.Genesis) {
	b := f.Bridge
	b.FeeAccount, b.Contract, b.Start = g.Processor.PublicKey, ethsig.Address{1}, 1
	ledger.SetBridges(g, append(ledger.Bridges(g), b)...)
}

func (f fakeBridge) Deploy(g *chain.Genesis) (ethsig.Address, uint64, error) {
	sets, _ := ledger.GenesisSets(g, f.Name())
	created, err := f.Create(sets)
	b := ledger.Bridges(g).Bridge(f.Name())
	b.Contract, b.Start = created.Contract, created.Block
	return b.Contract, b.Start, err
}
