package bridge

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// searchTimeout leaves time to search the longest delay, 30 days, at a provider that allows five blocks per request.
const searchTimeout = 2 * time.Hour

func newBridgeWaitingCmd() *cobra.Command {
	var (
		current    settingsFlags
		name, sets string
		rpc        []string
		asJSON     bool
		timeout    time.Duration
	)
	cmd := &cobra.Command{
		Use:   "waiting --genesis FILE --rpc URL [--sets FILE]",
		Short: "Show the contract's pause, held payments and pending key changes", Args: cobra.NoArgs,
		Long: "Show whether the contract is paused, and list the payments and key changes that are waiting for\n" +
			"its delay. The command queries only the RPC provider, so it also shows calls that bypassed the\n" +
			"chain. To verify a payment, compare it with GET /v1/bridges/NAME/payouts/ID. The contract\n" +
			"reports only a hash of new keys, so pass the change file that you expect with --sets to verify them.\n\n" +
			"With a provider's free plan, the search takes about two minutes per day that a call has waited.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, b, err := current.loadBridge(name)
			if err != nil {
				return err
			}
			var expected [32]byte
			if sets != "" {
				f, err := readChangeFile("--sets", sets, g)
				if err != nil {
					return err
				}
				if i := f.bridgeIndex(b.Name); i >= 0 {
					expected = f.hash(i)
				}
			}
			external, err := evm.New(contractConfig(rpc, g, b, nil))
			if err != nil {
				return err
			}
			defer external.Close()
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			waiting, err := external.PendingCalls(ctx)
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, waiting, "%s", formatPendingCalls(&waiting, b, expected))
		},
	}
	current.add(cmd)
	addRPCFlag(cmd, &rpc)
	cmd.Flags().Var(duration.Flag(&timeout, searchTimeout), "timeout", "how long to search the external chain")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	cmd.Flags().StringVar(&name, "name", "", "name of the bridge (default: the only one)")
	cmd.Flags().StringVar(&sets, "sets", "", "change file to compare with the pending keys")
	return cmd
}

func formatTime(unix uint64) string { return time.Unix(int64(unix), 0).UTC().Format(time.RFC3339) }

// formatPendingCalls formats one line for the pause, and one for each pending payment or key change. expected is the
// hash of the keys and settings in the --sets file, or zero.
func formatPendingCalls(w *contract.PendingCalls, b *ledger.Config, expected [32]byte) string {
	var out strings.Builder
	if w.PausedUntil != 0 {
		fmt.Fprintf(&out, "paused until %s\n", formatTime(w.PausedUntil))
	}
	if len(w.Payments)+len(w.Sets) == 0 {
		fmt.Fprintf(&out, "nothing is pending in contract %s\n", b.Contract)
	}
	for _, h := range w.Payments {
		asset := "of token " + h.Token.String()
		if i := slices.IndexFunc(b.Assets, func(a ledger.Asset) bool { return a.Token == h.Token }); i >= 0 {
			asset = b.Assets[i].Asset
		}
		fmt.Fprintf(&out, "payout %s: %s %s to %s, due at %s, sent by %s\n", h.Payout, h.Amount, asset, h.To,
			formatTime(h.Until), h.Tx)
	}
	for _, a := range w.Sets {
		what := "keys with hash " + a.Sets.String()
		if a.Sets == expected {
			what = "keys matching --sets"
		} else if expected != [32]byte{} {
			what = "DOES NOT MATCH --sets: " + what
		}
		if a.Unanimous {
			what += ", signed by all three groups"
		}
		fmt.Fprintf(&out, "version %d: %s, due at %s, sent by %s\n", a.Version, what, formatTime(a.Until), a.Tx)
	}
	return out.String()
}
