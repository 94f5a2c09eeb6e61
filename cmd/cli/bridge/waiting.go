package bridge

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func newBridgeWaitingCmd() *cobra.Command {
	var (
		genesis, name, sets string
		rpc                 []string
		asJSON              bool
		timeout             time.Duration
	)
	cmd := &cobra.Command{
		Use:   "waiting --genesis FILE --rpc URL [--sets FILE]",
		Short: "List the payments and keys that wait in the contract", Args: cobra.NoArgs,
		Long: "waiting asks only the provider, so it also lists signed calls that never were on the chain.\n" +
			"Compare a payment with `bridge show`. The contract shows only a hash of new keys: name the file of\n" +
			"`bridge rotate` that you expect with --sets.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, b, err := ownBridge(cmd, genesis, name)
			if err != nil {
				return err
			}
			var expected *setsFile
			if sets != "" {
				if expected, err = readSetsFile("--sets", sets); err != nil {
					return err
				}
			}
			external, err := evm.New(evm.Config{URLs: rpc, ChainID: b.ChainID, Chain: g.ChainID, Contract: b.Contract})
			if err != nil {
				return err
			}
			defer external.Close()
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			waiting, err := external.Waiting(ctx)
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, waiting, "%s", describeWaiting(&waiting, b, expected))
		},
	}
	addRPC(cmd, &rpc)
	flagset.AddJSON(cmd, &asJSON)
	f := cmd.Flags()
	flagset.RequireString(cmd, &genesis, "genesis", "genesis.json of the chain (required)")
	f.StringVar(&name, "name", "", "name of the bridge (default: the only one)")
	f.StringVar(&sets, "sets", "", "file with the keys or the change that you expect")
	f.DurationVar(&timeout, "timeout", 2*time.Minute, "how long to wait for the external chain")
	return cmd
}

// describeWaiting returns a line for each signed call. expected may be nil.
func describeWaiting(w *contract.Waiting, b *ledger.Config, expected *setsFile) string {
	if len(w.Payments)+len(w.Sets) == 0 {
		return fmt.Sprintf("nothing waits in contract %s\n", b.Contract)
	}
	var out strings.Builder
	due := func(until uint64) string { return time.Unix(int64(until), 0).UTC().Format(time.RFC3339) }
	for _, h := range w.Payments {
		asset := "of token " + h.Token.String()
		if i := slices.IndexFunc(b.Assets, func(a ledger.Asset) bool { return a.Token == h.Token }); i >= 0 {
			asset = b.Assets[i].Asset
		}
		fmt.Fprintf(&out, "withdrawal %d: %s %s to %s, due at %s, sent by %s\n", h.Withdrawal, h.Amount, asset, h.To,
			due(h.Until), h.Tx)
	}
	for _, a := range w.Sets {
		what := "keys with hash " + a.Sets.String()
		if expected != nil {
			m := expected.message()
			m.Version = a.Version
			what = "NOT THE KEYS of --sets (or a file of --changed is missing), but " + what
			if a.Is(m.Call(b)) {
				what = "the keys of --sets"
			}
		}
		fmt.Fprintf(&out, "version %d: %s, due at %s, sent by %s\n", a.Version, what, due(a.Until), a.Tx)
	}
	return out.String()
}
