package clientcmd

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// maxProofBytes is the largest proof file that `proof verify` reads.
const maxProofBytes = 16 << 20

func newProofVerifyCmd(p *cmdutil.Program) *cobra.Command {
	var (
		genesis, hash, configFile, processor string
		keys                                 operator.KeysFile
		asJSON                               bool
	)
	cmd := &cobra.Command{
		Use:   "verify FILE|- [--genesis FILE | --config FILE | --processor-key HEX]",
		Short: "Verify a state proof offline",
		Long: "verify reads a proof from a file, or from stdin if FILE is -. To get a proof, run\n" +
			"`baton query MAP KEY --proof`, or add proof=1 to a request for an account, an idempotency key, a map\n" +
			"entry or a state entry. verify checks that the key had the given value, or no value, after a block\n" +
			"signed by the processor key. Check that the key in its output is the key that you asked for. It\n" +
			"works offline, and trusts only the keys in the genesis file and the hash of block 0.\n\n" +
			"A proof includes the key rotations that lead up to its signer. To detect that the signer has since\n" +
			"been replaced, pass --keys.",
		Args: cmdutil.WithUsage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := readProofFile(cmd, args[0])
			if err != nil {
				return err
			}
			trust, err := p.OpenTrust(genesis, configFile, hash)
			if err != nil {
				return err
			}
			if processor != "" {
				trust.Signers = &block.Signers{}
				if err := trust.Signers.First.UnmarshalText([]byte(processor)); err != nil {
					return fmt.Errorf("--processor-key: %w", err)
				}
			}
			p, err := trust.VerifyProof(data, keys)
			if errors.Is(err, api.ErrUnknownLayout) { // the proof may well be valid
				return fmt.Errorf("%s: %w", args[0], err)
			}
			if err != nil {
				return fmt.Errorf("%s is not a valid proof: %w", args[0], err)
			}
			cmdutil.WarnUnverifiedGenesis(cmd, trust, p.Genesis)
			return output.Result(cmd, asJSON, p, "%s", formatProofResult(p))
		},
	}
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json of the chain (default: from the config file)")
	cmd.Flags().StringVar(&processor, "processor-key", "",
		"the chain's first processor key, 64 hex digits; cannot verify rotations granted by a root key")
	cmdutil.AddGenesisHashFlag(cmd, &hash)
	cmdutil.AddConfigFlag(cmd, &configFile)
	cmdutil.AddKeysFlag(cmd, &keys)
	cmd.MarkFlagsMutuallyExclusive("genesis", "config", "processor-key")
	cmdutil.AddJSONFlag(cmd, &asJSON)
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
		return nil, fmt.Errorf("%s is too large to be a proof", path)
	}
	return textfile.Decode(data), nil
}

func formatProofResult(p *operator.ProofResult) string {
	text := fmt.Sprintf("proven: after block %d (%s) of chain %s\n", p.Height, p.BlockHash, p.ChainID)
	switch a, e := p.Account, p.Entry; {
	case p.KeyLookup != nil:
		return text + formatKeyLookup(p.KeyLookup)
	case e != nil && p.Present:
		return text + fmt.Sprintf("map %s had the key %s with the value %s\n", e.Map, e.Key, e.Value)
	case e != nil:
		return text + fmt.Sprintf("map %s had no entry with the key %s\n", e.Map, e.Key)
	case a != nil && p.Present:
		return text + fmt.Sprintf("account %s had nonce %d and balances %v\n", a.PublicKey, a.Nonce, a.Balances)
	case a != nil:
		return text + fmt.Sprintf("account %s did not exist\n", a.PublicKey)
	case p.Present:
		return text + fmt.Sprintf("key %s had the value %s\n", p.Key, p.Value)
	}
	return text + fmt.Sprintf("key %s had no value\n", p.Key)
}

func formatKeyLookup(l *api.KeyLookup) string {
	r := l.Record
	if r == nil {
		return fmt.Sprintf("account %s had not used the idempotency key %q\n", l.Account, l.IdempotencyKey)
	}
	verb := "used"
	if r.Canceled {
		verb = "canceled"
	}
	return fmt.Sprintf("account %s had %s the idempotency key %q with transaction %s in block %d\n", l.Account, verb,
		l.IdempotencyKey, r.Hash, r.Height)
}
