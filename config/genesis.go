package config

import (
	"crypto/sha256"
	"fmt"

	"github.com/baton-ha/baton/node/chain"
)

// MaxGenesisBytes bounds the size of genesis.json.
const MaxGenesisBytes = 64 << 20

// LoadGenesis reads and validates the genesis.json at path. See [chain.Genesis] for the format. The result is
// [chain.Genesis.Packed]. The error includes the path.
func (p Program) LoadGenesis(path string) (*chain.Genesis, error) {
	g, _, err := p.loadGenesis(path)
	return g, err
}

// ReusingGenesis returns a copy of p that does not parse a genesis file if n was loaded from exactly the same bytes,
// and returns n.Genesis instead.
func (p Program) ReusingGenesis(n *Node) Program {
	p.loaded = n
	return p
}

func (p Program) loadGenesis(path string) (g *chain.Genesis, sum [sha256.Size]byte, err error) {
	data, err := ReadFileLimited(path, MaxGenesisBytes)
	if err != nil {
		return nil, sum, fmt.Errorf("genesis: %w", err)
	}
	if sum = sha256.Sum256(data); p.loaded != nil && p.loaded.genesisSum == sum {
		return p.loaded.Genesis, sum, nil
	}
	if g, err = chain.ParsePackedGenesis(data, p.Modules...); err != nil {
		return nil, sum, fmt.Errorf("genesis %s: %w", path, err)
	}
	return g, sum, nil
}
