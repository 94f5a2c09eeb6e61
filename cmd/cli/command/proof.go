package command

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// maxProofBytes bounds a file with a proof.
const maxProofBytes = 16 << 20

// proven is the JSON output of `proof verify`.
type proven struct {
	OK        bool         `json:"ok"`
	ChainID   string       `json:"chain_id"`
	Genesis   block.Hash   `json:"genesis"`
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	Key       api.Hex      `json:"key"`
	Present   bool         `json:"present"`
	Value     api.Hex      `json:"value"`
	// Account is set if the answer was that for an account.
	Account *api.Account `json:"account,omitempty"`
}

func newProofVerifyCmd(p *Program) *cobra.Command {
	var (
		genesis, hash, configFile, processor string
		keys                                 keysFlag
		asJSON                               bool
	)
	cmd := &cobra.Command{
		Use:   "verify FILE|- [--genesis FILE | --config FILE | --processor-key HEX]",
		Short: "Verify a proof of the state offline",
		Long: "verify reads an answer of GET /v1/state/{key}?proof=1 or GET /v1/accounts/{pubkey}?proof=1 from\n" +
			"a file or, with -, from stdin. It verifies that the key had that value, or none, after a block\n" +
			"that the processor signed. It needs no connection and trusts only the keys of the genesis\n" +
			"file and the hash of block 0. A proof has the rotations that lead to its signer. Without --keys,\n" +
			"verify cannot know of later ones.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := readProofFile(cmd, args[0])
			if err != nil {
				return err
			}
			trust, err := p.openTrust(genesis, configFile, hash)
			if err != nil {
				return err
			}
			if processor != "" {
				trust.signers = &block.Signers{}
				if err := trust.signers.First.UnmarshalText([]byte(processor)); err != nil {
					return fmt.Errorf("--processor-key: %w", err)
				}
			}
			p, err := trust.verify(data, keys)
			if err != nil {
				return fmt.Errorf("%s is no valid proof: %w", args[0], err)
			}
			return output.Result(cmd, asJSON, p, "%s%s", provenText(p), trust.unboundNote(p.Genesis))
		},
	}
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json of the chain (default: the config's)")
	cmd.Flags().StringVar(&processor, "processor-key", "",
		"first processor key of the chain, 64 hex digits; knows no root key")
	addGenesisHash(cmd, &hash)
	addConfig(cmd, &configFile)
	keys.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("genesis", "config", "processor-key")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

func readProofFile(cmd *cobra.Command, path string) ([]byte, error) {
	in := cmd.InOrStdin()
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }() // only read from
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxProofBytes+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxProofBytes {
		return nil, fmt.Errorf("%s is larger than a proof can be", path)
	}
	return data, nil
}

// verify verifies a proof, and compares the answer that contains it.
func (t trust) verify(data []byte, keys keysFlag) (*proven, error) {
	p, account, entry, err := api.ReadProof(data)
	switch {
	case err != nil:
		return nil, err
	case account != nil:
		err = client.CheckAccount(account)
	case entry != nil:
		err = entry.Check()
	}
	if err != nil {
		return nil, err
	}
	// The rotations of another chain would only be called invalid.
	if err := t.checkChain(p.Header.ChainID, p.ChainGenesis()); err != nil && len(p.Rotations) > 0 {
		return nil, err
	}
	signers, err := keys.merge(*t.signers, p.ChainGenesis())
	if err != nil {
		return nil, err
	}
	err = p.Verify(p.ChainGenesis(), signers)
	// Block 0 is not signed, but its hash may be known.
	if err == nil || errors.Is(err, api.ErrUnsigned) && p.Header.Height == 0 && !t.genesis.IsZero() {
		err = t.checkChain(p.Header.ChainID, p.ChainGenesis())
	}
	if err != nil {
		return nil, err
	}
	if account != nil {
		account.Proof = nil
	}
	return &proven{
		OK: true, ChainID: p.Header.ChainID, Height: p.Header.Height, BlockHash: p.BlockHash, Key: p.Key,
		Genesis: p.ChainGenesis(), Present: p.Present, Value: p.Value, Account: account,
	}, nil
}

func provenText(p *proven) string {
	text := fmt.Sprintf("proven: after block %d (%s) of chain %s\n", p.Height, p.BlockHash, p.ChainID)
	switch a := p.Account; {
	case a != nil && p.Present:
		return text + fmt.Sprintf("account %s had nonce %d and balances %v\n", a.PublicKey, a.Nonce, a.Balances)
	case a != nil:
		return text + fmt.Sprintf("account %s did not exist\n", a.PublicKey)
	case p.Present:
		return text + fmt.Sprintf("key %s had the value %s\n", p.Key, p.Value)
	}
	return text + fmt.Sprintf("key %s had no value\n", p.Key)
}
