package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
)

func newBlockShowCmd(p *program) *cobra.Command {
	var (
		api     apiFlags
		genesis string
		hash    string
		asJSON  bool
	)
	cmd := &cobra.Command{
		Use: "show HEIGHT|latest --config FILE | --api URL", Short: "Show a final block", Args: cobra.ExactArgs(1),
		Long: "show prints a block and verifies its hash. With --config or --genesis it also verifies the\n" +
			"signature under the processor key of that genesis file, and that the block is of its chain.",
		RunE: func(cmd *cobra.Command, args []string) error {
			height, err := parseHeight(args[0])
			if err != nil {
				return err
			}
			trust, err := p.openTrust(genesis, api.config, hash)
			if err != nil {
				return err
			}
			ctx, c, done, err := api.open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			b, err := fetchBlock(ctx, c, height)
			if height == nil && err == nil || client.IsCode(err, wire.CodeNotFound) {
				if s, err := c.Status(ctx); err == nil {
					p.warnUnsignedOf(cmd, &s)
				}
			}
			if err != nil {
				return err
			}
			if err := trust.checkBlock(b); err != nil {
				return err
			}
			if asJSON {
				return printJSON(cmd, b)
			}
			return errors.Join(printBlock(cmd, b, trust.processor != nil && b.Height > 0),
				trust.printUnbound(cmd, b.ChainGenesis()))
		},
	}
	api.add(cmd, p, true, 10*time.Second)
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json with the processor key for the signature")
	addGenesisHash(cmd, &hash)
	addJSON(cmd, &asJSON)
	return cmd
}

// parseHeight parses a height. It returns nil for latest.
func parseHeight(text string) (*block.Height, error) {
	if text == "latest" {
		return nil, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%q is no height: want a whole number or latest", text)
	}
	h := block.Height(n)
	return &h, nil
}

func fetchBlock(ctx context.Context, c *client.Client, height *block.Height) (*client.Block, error) {
	if height == nil {
		return c.LatestBlock(ctx)
	}
	b, err := c.Block(ctx, *height)
	if client.IsCode(err, wire.CodeNotFound) {
		return nil, fmt.Errorf("no final block of height %d yet: %w", *height, err)
	}
	if err == nil && b.Height != *height {
		return nil, fmt.Errorf("the node sent block %[2]d instead of block %[1]d", *height, b.Height)
	}
	return b, err
}

// checkBlock verifies b's hash, and its signature and chain as far as they are known. Genesis has no signature.
func (t trust) checkBlock(b *client.Block) (err error) {
	if t.processor == nil || b.Height == 0 {
		_, err = b.Recompute()
	} else {
		err = b.Verify(b.Genesis, t.processor)
	}
	if err != nil {
		return err
	}
	return t.checkChain(b.ChainID, b.ChainGenesis())
}

func printBlock(cmd *cobra.Command, b *client.Block, verified bool) error {
	note := ""
	if verified {
		note = " (verified)"
	}
	err := printf(cmd, "height      %d\nhash        %s\nparent      %s\ntime        %s\nchain       %s, version %s\n"+
		"state root  %s\nproposer    %s, term %d\nsigner      %s\nsignature   %s%s\n",
		b.Height, b.Hash, b.ParentHash, time.UnixMilli(b.Time).UTC().Format("2006-01-02T15:04:05.000Z"),
		b.ChainID, b.ChainVersion, b.StateRoot, b.Proposer, b.Term, b.Signer, b.Signature, note)
	for i, tx := range b.Transactions {
		err = errors.Join(err, printf(cmd, "tx %-8d %s %s\n", i, tx.Hash, tx.Payload))
	}
	return err
}
