package bridge

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge"
)

func newBridgePinCmd(p *command.Program) *cobra.Command {
	var (
		token         command.TokenFlag
		urls          []string
		genesis, sets string
		asJSON        bool
	)
	cmd := &cobra.Command{
		Use:   "pin --api URL[,URL..] --genesis FILE (--sets FILE | --first-keys)",
		Short: "Find a block at which a lost approver can begin", Args: cobra.NoArgs,
		Long: "pin asks the other approvers for signed statements of a block that they have executed. If a\n" +
			"quorum signs the same block, it prints the section sync for the config of an approver with an\n" +
			"empty data directory. The processors have no part in this.\n\n" +
			"Only the keys are trusted, so take them from your own records: the file of the last `bridge\n" +
			"rotate`, or --first-keys if there was none. Keys that were replaced may have leaked.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, err := loadGenesis(genesis)
			if err != nil {
				return fmt.Errorf("--genesis: %w", err)
			}
			approvers := g.Approvers
			if cmd.Flags().Changed("sets") {
				f, err := readSetsFile("--sets", sets)
				if err != nil {
					return err
				}
				approvers = f.Approvers
			}
			secret, err := token.Secret()
			if err != nil {
				return err
			}
			var witnesses []bridge.Witness
			for _, url := range urls {
				c, err := client.New([]string{url}, client.Options{Token: secret})
				if err != nil {
					return fmt.Errorf("--api: %w", err)
				}
				witnesses = append(witnesses, c)
			}
			pin, err := bridge.AgreeOnPin(cmd.Context(), g.ChainID, approvers, witnesses)
			if err != nil {
				return err
			}
			if asJSON {
				return output.JSON(cmd, pin)
			}
			return output.Text(cmd, "%d of %d approvers have executed block %d; start with a new data_dir and\n"+
				`  "sync": {"mode": "from:%[3]d", "pin": {"height": %[3]d, "hash": "%s"}}`+"\n",
				len(pin.Approvers), len(approvers.PublicKeys), pin.Height, pin.Hash)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&urls, "api", nil, "API addresses of the other approvers: http://host:port[,...] (required)")
	f.StringVar(&genesis, "genesis", "", "genesis.json of the chain (required)")
	f.StringVar(&sets, "sets", "", "file with the present keys, as for bridge rotate")
	f.Bool("first-keys", false, "the approvers still have the keys of the genesis file")
	token.Add(cmd, p)
	flagset.AddJSON(cmd, &asJSON)
	cmd.MarkFlagsOneRequired("sets", "first-keys")
	cmd.MarkFlagsMutuallyExclusive("sets", "first-keys")
	cobra.CheckErr(errors.Join(cmd.MarkFlagRequired("api"), cmd.MarkFlagRequired("genesis")))
	return cmd
}
