package bridge

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
)

func newBridgeAuditCmd(p *cmdutil.Program) *cobra.Command {
	var (
		to     externalFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "audit --api URL[,URL..] | --config FILE --rpc URL",
		Short: "Compare what the contract holds with what it owes", Args: cobra.NoArgs,
		Long: "Compare the bridge contract's balance of each asset with what it owes to accounts and open\n" +
			"withdrawals. The exit status is 1 if the contract holds too little, if a balance is unreadable,\n" +
			"or if its event history differs from the chain's. The result is only as trustworthy as the node\n" +
			"and the RPC provider, so use your own.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			a, err := roles.NewAudit(ctx, c.chain, c.bridge.Name, c.external)
			if err != nil {
				return err
			}
			var text strings.Builder
			fmt.Fprintf(&text, "bridge %s: the chain has executed event %d of %d\n", a.Bridge, a.Executed,
				a.Events)
			for _, x := range a.Assets {
				if x.Unreadable != "" {
					fmt.Fprintf(&text, "  %s: the contract owes %s, and what it holds is unknown\n", x.Asset, x.Owed)
					continue
				}
				result := "backed"
				if missing, short := strings.CutPrefix(x.Surplus, "-"); short {
					result = missing + " missing"
				}
				fmt.Fprintf(&text, "  %s: the contract holds %s and owes %s: %s\n", x.Asset, x.Held, x.Owed, result)
			}
			return cmp.Or(output.Result(cmd, asJSON, a, "%s", &text), a.Err())
		},
	}
	to.add(cmd, p)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}
