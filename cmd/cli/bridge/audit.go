package bridge

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func newBridgeAuditCmd(p *command.Program) *cobra.Command {
	var (
		to             externalFlags
		blocks, asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "audit --api URL[,URL..] | --config FILE --rpc URL [--blocks]",
		Short: "Compare the assets on the chain with what the contract holds", Args: cobra.NoArgs,
		Long: "audit has each node sum up all accounts, and compares that, the open withdrawals and the events\n" +
			"with the contract. It names the events that only one of the chains has. Name nodes of several\n" +
			"parties, such as an approver: one node can lie. The exit status is 1 if the contract holds too\n" +
			"little or has another history, or if a node does not answer or has other blocks or sums.",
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
	for i := range a.Assets {
		x := &a.Assets[i]
		result := "backed"
		if x.Missing != "0" {
			result = x.Missing + " are missing"
		}
		line("  %s: the contract holds %s for %s in accounts, %s in open withdrawals, %s deposited and %s paid "+
			"meanwhile: %s", x.Asset, x.Held, x.Accounts, x.Open, x.Deposited, x.Paid, result)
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
	switch {
	case e.Kind == ledger.KindDeposit && e.Token.IsZero():
		what = fmt.Sprintf("deposit of %s wei for %s", e.Amount, e.Account)
	case e.Kind == ledger.KindDeposit:
		what = fmt.Sprintf("deposit of %s of token %s for %s", e.Amount, e.Token, e.Account)
	case e.Kind == ledger.KindDone && e.Paid:
		what = fmt.Sprintf("withdrawal %d is paid", e.Withdrawal)
	case e.Kind == ledger.KindDone:
		what = fmt.Sprintf("withdrawal %d is not paid", e.Withdrawal)
	}
	return fmt.Sprintf("event %d in external block %d, %s", e.ID, e.At, what)
}

func newBridgeResolveCmd(p *command.Program) *cobra.Command {
	var (
		to             externalFlags
		key, loss      string
		holderTexts    []string
		event, earlier uint64
	)
	cmd := &cobra.Command{
		Use:   "resolve --api URL --rpc URL [--key FILE --event N --loss-account ACCOUNT [--holder ACCOUNT ...]]",
		Short: "Show a divergence between the chain and the contract, or vote to end it", Args: cobra.NoArgs,
		Long: "resolve shows the events that only one of the chains has, who attested them, and what is missing.\n" +
			"Use a node and a provider that you trust.\n\n" +
			"With --key it votes as the processor (keys/bridge.json), a listener or an approver. When two of\n" +
			"these groups have voted with the same flags, the chain undoes its events from --event on. On a\n" +
			"bridge with a delay, the approvers must be one of the two. The chain takes each credit back\n" +
			"from its account and from that account's open withdrawals, then from each --holder, and the\n" +
			"rest from --loss-account. If that has too little, the assets do not move until a deposit to it\n" +
			"covers the rest, or a vote without --event names other accounts.\n\n" +
			"A vote also accepts all earlier resolutions. --earlier is their number by your own records:\n" +
			"hacked processors and listeners can make one without the approvers.\n\n" +
			"Replace stolen keys first, with `bridge rotate`.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			b := c.bridge
			a, err := bridge.NewAudit(ctx, c.chain, b.Name, c.external)
			if err != nil {
				return fmt.Errorf("audit: %w", err)
			}
			if err := output.Text(cmd, "%s", describeAudit(a)); err != nil || key == "" {
				return err
			}
			m, err := resolution(a, event, earlier, loss, holderTexts)
			if err != nil {
				return err
			}
			voter, err := p.LoadWalletKey(key)
			if err != nil {
				return err
			}
			if _, err := c.chain.NewSender(voter).Send(ctx, m); err != nil {
				return fmt.Errorf("vote: %w", err)
			}
			all, err := c.chain.Bridges(ctx)
			if err != nil {
				return err
			}
			now, err := findBridge(&all, b.Name)
			if err != nil {
				return err
			}
			switch {
			case now.Resolutions != b.Resolutions:
				return output.Text(cmd, "resolved\n%s", describeBridges(&all))
			case b.Delay > 0:
				return output.Text(cmd, "voted: the approvers and one more group have to agree\n")
			}
			return output.Text(cmd, "voted: two of three groups have to agree\n")
		},
	}
	to.add(cmd, p)
	f := cmd.Flags()
	f.StringVar(&key, "key", "", "key file of the voter (default: do not vote)")
	f.Uint64Var(&event, "event", 0, "first event that the chain has to undo, as shown without --key")
	f.Uint64Var(&earlier, "earlier", 0, "number of earlier resolutions of this bridge that the approvers have decided")
	f.StringVar(&loss, "loss-account", "", "account that loses what cannot be taken back")
	f.StringArrayVar(&holderTexts, "holder", nil, "account to which a wrong credit was moved; may be repeated")
	cmd.MarkFlagsRequiredTogether("key", "loss-account")
	return cmd
}

// resolution returns the vote of the flags, if the audit has found the same first event, and the chain has
// no resolution that the voter does not expect (PROTOCOL B29).
func resolution(a *bridge.Audit, event, earlier uint64, loss string, holders []string) (json.RawMessage, error) {
	switch d := a.Divergence; {
	case d == nil && event != 0:
		return nil, errors.New("--event: the contract has all events of the chain")
	case d != nil && event != d.Common+1:
		return nil, fmt.Errorf("--event is %d, but the chains disagree from event %d on", event, d.Common+1)
	}
	var accounts []chain.PublicKey
	for _, text := range append([]string{loss}, holders...) {
		account, err := chain.ParseAccount(text)
		if err != nil {
			return nil, fmt.Errorf("account %q: %w", text, err)
		}
		accounts = append(accounts, account)
	}
	m := a.Resolution(accounts[0], accounts[1:])
	if m.Resolutions != earlier {
		return nil, fmt.Errorf("--earlier is %d, but the chain has executed %d resolutions. A vote accepts what they "+
			"have taken from accounts: if the approvers have not decided all of them, do not vote", earlier,
			m.Resolutions)
	}
	return json.Marshal(m)
}

// describeStop returns the lines of `bridge status` about a divergence.
func describeStop(b *api.Bridge) string {
	var out strings.Builder
	if b.Stopped {
		out.WriteString("  stopped: its assets do not move, see `bridge resolve`\n")
	}
	if b.Unconfirmed {
		out.WriteString("  the last resolution waits until the contract has the keys that have decided it\n")
	}
	for _, by := range b.Disputes {
		fmt.Fprintf(&out, "  %s sees another history of events in the contract\n", by)
	}
	for i := range b.Assets {
		if a := &b.Assets[i]; a.Loss != "" {
			fmt.Fprintf(&out, "  %s: a loss of %s waits for account %s\n", a.Asset, a.Loss, b.LossAccount)
		}
	}
	return out.String()
}
