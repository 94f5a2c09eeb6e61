package datacmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/datadir"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

func newBlockShowCmd(p *cmdutil.Program) *cobra.Command {
	var (
		flags   cmdutil.APIFlags
		genesis string
		hash    string
		asJSON  bool
	)
	cmd := &cobra.Command{
		Use: "show HEIGHT|latest [--config FILE | --api URL]", Short: "Show a final block",
		Args: cmdutil.WithUsage(cobra.ExactArgs(1)),
		Long: "show prints a block and verifies its hash. With --config or --genesis, it also verifies that the\n" +
			"block belongs to that chain and is signed by the processor key that was valid at its height.",
		Example: "  baton block show latest --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, args []string) error {
			height, err := parseHeight(args[0])
			if err != nil {
				return err
			}
			trust, err := p.OpenTrust(genesis, flags.Config, hash)
			if err != nil {
				return err
			}
			if trust.Signers != nil {
				flags.Signers = *trust.Signers
			}
			ctx, c, done, err := flags.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			b, err := fetchBlock(ctx, c, height)
			if height == nil && err == nil || client.IsCode(err, api.CodeNoLeader) {
				// Use a fresh timeout, because ctx may have expired while we waited for a leader.
				statusCtx, cancel := context.WithTimeout(cmd.Context(), tailTimeout)
				defer cancel()
				if s, err := c.Status(statusCtx); err == nil {
					warnNonFinalBlocks(p, cmd, datadir.TailOf(&s))
				}
			}
			if err != nil {
				return err
			}
			if err := trust.CheckBlock(ctx, c, b); err != nil {
				return err
			}
			cmdutil.WarnUnverifiedGenesis(cmd, trust, b.ChainGenesis())
			return output.Result(cmd, asJSON, b, "%s", formatBlock(b, trust.Signers != nil && b.Height > 0))
		},
	}
	flags.Add(cmd, p, true, 10*time.Second)
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json of the chain, to verify the block's signature")
	cmdutil.AddGenesisHashFlag(cmd, &hash)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

// tailTimeout bounds the status request that checks whether a node has blocks that are not known to be final.
const tailTimeout = 3 * time.Second

// parseHeight parses a block height. It returns nil for "latest".
func parseHeight(text string) (*block.Height, error) {
	if text == "latest" {
		return nil, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("invalid height %q: want a whole number or latest", text)
	}
	return new(block.Height(n)), nil
}

func fetchBlock(ctx context.Context, c *client.Client, height *block.Height) (*client.Block, error) {
	if height == nil {
		return c.LatestBlock(ctx)
	}
	b, err := c.Block(ctx, *height)
	if client.IsCode(err, api.CodeNotFound) {
		return nil, fmt.Errorf("no final block of height %d yet: %w", *height, err)
	}
	if client.IsCode(err, api.CodeNoLeader) {
		return nil, fmt.Errorf("the node does not have block %d, and needs a leader to learn whether that block is "+
			"final: %w", *height, err)
	}
	if err == nil && b.Height != *height {
		return nil, fmt.Errorf("the node sent block %[2]d instead of block %[1]d", *height, b.Height)
	}
	return b, err
}

func formatBlock(b *client.Block, verified bool) string {
	note := ""
	if verified {
		note = " (verified)"
	}
	var text strings.Builder
	fmt.Fprintf(&text, "height      %d\nhash        %s\nparent      %s\ntime        %s\nchain       %s, version %s\n"+
		"state root  %s\nproposer    %s, term %d\nsigner      %s\nsignature   %s%s\n",
		b.Height, b.Hash, b.ParentHash, time.UnixMilli(b.Time).UTC().Format("2006-01-02T15:04:05.000Z"),
		b.ChainID, b.ChainVersion, b.StateRoot, b.Proposer, b.Term, b.Signer, b.Signature, note)
	for i, tx := range b.Transactions {
		// Strip newlines, which are only whitespace in JSON, so that a payload cannot forge extra lines of output.
		fmt.Fprintf(&text, "tx %-8d %s %s\n", i, tx.Hash, strings.ReplaceAll(tx.Payload, "\n", " "))
	}
	return text.String()
}
