package cli

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
)

func newKeyGossipCmd() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use: "gossip [--out FILE]", Short: "Create a gossip key", Args: cobra.NoArgs,
		Long: "gossip creates a gossip key of 32 bytes. With --out it writes a new file of mode 0600.\n" +
			"RARE-WORK.md describes how to change the key of a running cluster.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			text, err := config.NewGossipKey()
			if err != nil {
				return err
			}
			if out == "" {
				return printf(cmd, "%s", text)
			}
			return createSecret(out, []byte(text))
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "file to write")
	return cmd
}
