package cli

import (
	"crypto/ed25519"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
)

// trust has the values that a block or a proof is verified against. Unknown ones are zero.
type trust struct {
	processor ed25519.PublicKey
	chainID   string
	genesis   block.Hash
}

func addGenesisHash(cmd *cobra.Command, hash *string) {
	cmd.Flags().StringVar(hash, "genesis-hash", "",
		"hash of block 0 of the chain (default: that of the genesis file, if this program can compute it)")
}

// openTrust returns the values of a genesis file, or of the one that a config names, and of --genesis-hash. Each
// argument may be empty.
func (p *program) openTrust(genesis, configFile, hash string) (t trust, err error) {
	g, err := p.openGenesis(genesis, configFile)
	if err != nil {
		return t, err
	}
	if g != nil {
		t = trust{processor: g.Processor.PublicKey[:], chainID: g.ChainID}
	}
	switch {
	case g != nil && hash != "":
		t.genesis, err = p.givenGenesis(g, hash)
	case g != nil:
		if t.genesis, err = p.genesisHash(g); errors.Is(err, chain.ErrNoCode) {
			err = nil // see printUnbound
		}
	case hash != "":
		if t.genesis, err = block.ParseHash(hash); err != nil {
			err = fmt.Errorf("--genesis-hash: %w", err)
		}
	}
	return t, err
}

// checkChain compares the chain that a block or a proof names with the known values.
func (t trust) checkChain(id string, genesis block.Hash) error {
	if t.chainID != "" && t.chainID != id || !t.genesis.IsZero() && t.genesis != genesis {
		return fmt.Errorf("%w: %q with genesis block %s", wire.ErrOtherChain, id, genesis)
	}
	return nil
}

// printUnbound prints a note if a signature was verified without the hash of block 0.
func (t trust) printUnbound(cmd *cobra.Command, genesis block.Hash) error {
	if t.processor == nil || !t.genesis.IsZero() {
		return nil
	}
	return printf(cmd, "note: one key can sign several chains. This one has the genesis block %s: "+
		"use --genesis-hash to verify that it is yours\n", genesis)
}

// openGenesis loads a genesis file, or the one that a config names. It returns nil without both.
func (p *program) openGenesis(genesis, configFile string) (*chain.Genesis, error) {
	if genesis == "" && configFile != "" {
		cfg, err := p.Load(configFile)
		if err != nil {
			return nil, err
		}
		genesis = cfg.Paths().Genesis
	}
	if genesis == "" {
		return nil, nil
	}
	return config.LoadGenesis(genesis)
}
