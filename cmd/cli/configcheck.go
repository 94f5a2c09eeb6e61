package cli

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
)

func newConfigCheckCmd(p *program) *cobra.Command {
	var (
		file   string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "check --config FILE", Short: "Check a config file and the files that it names", Args: cobra.NoArgs,
		Long: "check validates a node's config like `baton run`, including environment variables, but starts\n" +
			"nothing. It reads the config, the genesis file and the key files, and checks their modes and\n" +
			"whether they fit together and to this program's application.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			n, err := p.openNode(file)
			if err != nil {
				return err
			}
			_, err = p.genesisHash(n.Genesis) // the application reads its section
			if errors.Is(err, chain.ErrNoCode) && isEmpty(n.Config.Paths().DataDir) {
				err = fmt.Errorf("%w; so this node can only join others that run the chain", err)
			} else if errors.Is(err, chain.ErrNoCode) {
				err = nil
			}
			if err != nil {
				return fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
			}
			if asJSON {
				return printJSON(cmd, struct {
					OK      bool           `json:"ok"`
					ChainID string         `json:"chain_id"`
					Config  *config.Config `json:"config"`
				}{true, n.Genesis.ChainID, n.Config})
			}
			if n.Config.Replica() {
				return printf(cmd, "%s is good: replica %s of chain %s\n", file, n.Config.ID, n.Genesis.ChainID)
			}
			return printf(cmd, "%s is good: %s of %d nodes, chain %s\n",
				file, n.Config.ID, len(n.Config.Peer.Peers), n.Genesis.ChainID)
		},
	}
	addConfig(cmd, &file)
	cobra.CheckErr(cmd.MarkFlagRequired("config"))
	addJSON(cmd, &asJSON)
	return cmd
}

// openNode loads a config with its files and validates all of them. If the node has no chain yet, the processor key
// must match the genesis file, and the program needs the code for the chain's first version or other nodes that have
// block 0.
func (p *program) openNode(file string) (*config.Node, error) {
	n, err := p.Open(file)
	if err != nil {
		return nil, err
	}
	empty := isEmpty(n.Config.Paths().DataDir)
	if _, err := p.executor(n.Genesis); err != nil &&
		(!errors.Is(err, chain.ErrNoCode) || empty && len(n.Config.Peer.Peers) < 2) {
		return nil, fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
	}
	if !n.Config.Replica() && empty {
		return n, n.CheckProcessorKey()
	}
	return n, nil
}

func isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err != nil || len(entries) == 0
}
