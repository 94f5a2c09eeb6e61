package bridge

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func newBridgeAuditCmd(p *command.Program) *cobra.Command {
	var (
		to             externalFlags
		blocks, asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "audit --api URL[,URL..] | --config FILE --rpc URL[,URL..] [--blocks]",
		Short: "Compare the assets on the chain with what the contract holds", Args: cobra.NoArgs,
		Long: "audit has each node sum up all accounts, and compares that, the open withdrawals and the events\n" +
			"with the contract. It names the events that only one of the chains has. Name nodes of several\n" +
			"parties, such as an approver: one node can lie. The exit status is 1 if the contract holds too\n" +
			"little, has another history or has paid without an order. It is also 1 if a node or a provider\n" +
			"does not answer, or differs from the others.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			audits := bridge.AuditNodes(ctx, c.chain, c.bridge.Name, c.external, blocks)
			var text strings.Builder
			var failed []string
			for _, a := range audits {
				fmt.Fprintf(&text, "node %s\n", a.Node)
				if a.Audit != nil {
					text.WriteString(describeAudit(a.Audit))
				}
				if a.Problem != "" {
					fmt.Fprintf(&text, "  %s\n", a.Problem)
				}
				if a.Audit == nil || !a.Backed {
					failed = append(failed, a.Node)
				}
			}
			err = output.Result(cmd, asJSON, audits, "%s", text.String())
			if err == nil && len(failed) > 0 {
				err = fmt.Errorf("bridge %s: the audit fails for %s", c.bridge.Name, strings.Join(failed, ", "))
			}
			return err
		},
	}
	to.add(cmd, p)
	cmd.Flags().BoolVar(&blocks, "blocks", false, "also sum up the events of all blocks; the nodes must have them all")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// shownEvents is how many events of each chain the text of an audit has.
const shownEvents = 20

func describeAudit(a *bridge.Audit) string {
	var out strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&out, format+"\n", args...) }
	line("bridge %s: block %d of the chain has executed event %d of %d", a.Bridge, a.Height, a.Executed, a.Events)
	if d := a.Divergence; d != nil {
		line("  the chains disagree from event %d on", d.Common+1)
		for _, r := range d.OnChain[:min(len(d.OnChain), shownEvents)] {
			line("  only on the chain: %s, attested by %v", describeBridgeEvent(&r.Event), r.Listeners)
		}
		for i := range d.OnContract[:min(len(d.OnContract), shownEvents)] {
			line("  only on the contract: %s", describeBridgeEvent(&d.OnContract[i]))
		}
		if max(len(d.OnChain), len(d.OnContract)) > shownEvents {
			line("  `bridge audit --json` has more events")
		}
	}
	for i := range a.Unordered {
		line("  NOT ORDERED by the chain: %s", describeBridgeEvent(&a.Unordered[i]))
	}
	for i := range a.Assets {
		x := &a.Assets[i]
		result := "backed"
		if x.Missing != "0" {
			result = x.Missing + " are missing"
		}
		line("  %s: the contract holds %s for %s in accounts, %s in open withdrawals, %s deposited and %s paid "+
			"meanwhile: %s", x.Asset, x.Held, x.Accounts, x.Open, x.Deposited, x.Paid, result)
		if x.Unreadable {
			line("  %s: the token has not returned a balance, which counts as 0", x.Asset)
		}
		if x.Supply != x.Accounts {
			line("  %s: the accounts hold %s, but the supply is %s", x.Asset, x.Accounts, x.Supply)
		}
		if x.Blocks != "" && x.Blocks != x.Accounts {
			line("  %s: the accounts hold %s, but the blocks have created %s", x.Asset, x.Accounts, x.Blocks)
		}
	}
	return out.String()
}

func describeBridgeEvent(e *ledger.Event) string {
	what := fmt.Sprintf("version %d of the keys", e.Version)
	amount := fmt.Sprintf("%s of token %s", e.Amount, e.Token)
	if e.Token.IsZero() {
		amount = fmt.Sprintf("%s wei", e.Amount)
	}
	switch {
	case e.Kind == ledger.KindDeposit:
		what = fmt.Sprintf("deposit of %s for %s", amount, e.Account)
	case e.Kind == ledger.KindDone && e.Paid:
		what = fmt.Sprintf("withdrawal %d has paid %s to %s", e.Withdrawal, amount, e.To)
	case e.Kind == ledger.KindDone:
		what = fmt.Sprintf("withdrawal %d is not paid", e.Withdrawal)
	}
	return fmt.Sprintf("event %d in external block %d, %s", e.ID, e.At, what)
}

// describeStop returns the lines of `bridge status` about a divergence.
func describeStop(b *api.Bridge) string {
	var out strings.Builder
	if b.Stopped {
		out.WriteString("  stopped: its assets do not move, see `bridge resolve`\n")
	}
	if len(b.Unordered) > 0 {
		fmt.Fprintf(&out, "  %s\n", bridge.TheftAlarm)
	}
	if b.Resolutions > 0 {
		fmt.Fprintf(&out, "  resolutions so far: %d\n", b.Resolutions)
	}
	if b.Unconfirmed {
		out.WriteString("  the last resolution waits until the contract has the keys that have decided it\n")
	}
	for _, by := range b.Disputes {
		fmt.Fprintf(&out, "  %s sees another history of events in the contract\n", by)
	}
	for i := range b.Assets {
		if a := &b.Assets[i]; a.Loss != "" {
			fmt.Fprintf(&out, "  %s: %s are missing\n", a.Asset, a.Loss)
		}
	}
	if b.LossAccount != "" {
		fmt.Fprintf(&out, "  deposits to account %s cover a loss\n", b.LossAccount)
	}
	return out.String()
}
