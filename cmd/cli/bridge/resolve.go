package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// resolveFlags are those of `bridge resolve`.
type resolveFlags struct {
	to              externalFlags
	plan, key, loss string
	earlier         uint64
}

// plan is the file of `bridge resolve`.
type plan struct {
	Votes []plannedVote `json:"votes"`
}

// plannedVote is a vote without the field "type".
type plannedVote ledger.ResolveMessage

func newBridgeResolveCmd(p *command.Program) *cobra.Command {
	var r resolveFlags
	cmd := &cobra.Command{
		Use:   "resolve --api URL --rpc URL[,URL..] --plan FILE (--loss-account ACCOUNT | --key FILE [--earlier N])",
		Short: "Propose how to end the stop of a bridge, or vote for that", Args: cobra.NoArgs,
		Long: "With --loss-account, resolve writes a plan of one or more votes. The plan undoes the events that\n" +
			"only the chain has, and lists the accounts and amounts that cover the loss: first those that\n" +
			"have received wrong credits, then the loss account. Read the file; you may change its lists.\n" +
			"The assets do not move until lists and deposits to the loss account have covered the loss.\n\n" +
			"With --key, resolve sends the next vote of the plan, as the processor (keys/bridge.json), a\n" +
			"listener or an approver. All three groups must send the same vote.\n" +
			"Use a node and providers that you trust.\n\n" +
			"A vote accepts all earlier resolutions. --earlier is their number by your own records: hacked\n" +
			"processors with a second group can appoint the third one.\n\n" +
			"Replace stolen keys first, with `bridge rotate`.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, c, done, err := r.to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			a, err := bridge.NewAudit(ctx, c.chain, c.bridge.Name, c.external)
			if err != nil {
				return fmt.Errorf("audit: %w", err)
			}
			if err := output.Text(cmd, "%s", describeAudit(a)); err != nil {
				return err
			}
			if r.key == "" {
				return r.propose(ctx, cmd, c, a)
			}
			return r.vote(ctx, cmd, p, c, a)
		},
	}
	r.to.add(cmd, p)
	f := cmd.Flags()
	flagset.RequireString(cmd, &r.plan, "plan", "file with the votes (required)")
	f.StringVar(&r.loss, "loss-account", "", "write the plan, with this account for what cannot be taken back")
	f.StringVar(&r.key, "key", "", "vote for the plan with this key file")
	f.Uint64Var(&r.earlier, "earlier", 0, "number of resolutions of this bridge by your own records")
	cmd.MarkFlagsOneRequired("key", "loss-account")
	cmd.MarkFlagsMutuallyExclusive("key", "loss-account")
	return cmd
}

func (r *resolveFlags) propose(ctx context.Context, cmd *cobra.Command, c *bothChains, a *bridge.Audit) error {
	loss, err := chain.ParseAccount(r.loss)
	if err != nil {
		return fmt.Errorf("--loss-account: %w", err)
	}
	if a.Divergence == nil && !c.bridge.Stopped {
		return errors.New("nothing to resolve: the bridge is not stopped, and the contract has all events of the chain")
	}
	votes, err := a.Propose(ctx, c.chain, loss)
	if errors.Is(err, bridge.ErrNotTraced) {
		cmd.PrintErrf("warning: %v; a node with older blocks can list more accounts\n", err)
	} else if err != nil {
		return err
	}
	var file plan
	var text strings.Builder
	for i := range votes {
		file.Votes = append(file.Votes, plannedVote(votes[i]))
		text.WriteString(describeVote(&votes[i]))
	}
	data, err := json.MarshalIndent(file, "", "  ")
	if err == nil {
		err = config.WriteSecretFile(r.plan, append(data, '\n')) // keeps an earlier plan, whose votes may be needed
	}
	if err != nil {
		return fmt.Errorf("--plan: %w", err)
	}
	return output.Text(cmd, "%s%s has the plan: read it, and vote with --key\n", &text, r.plan)
}

func describeVote(m *ledger.ResolveMessage) string {
	var lines []string
	if m.Keep < m.Events {
		lines = append(lines, fmt.Sprintf("undo the events %d to %d", m.Keep+1, m.Events))
	}
	if len(m.Void) > 0 {
		lines = append(lines, fmt.Sprintf("return the withdrawals %v to their accounts", m.Void))
	}
	for _, h := range m.Take {
		lines = append(lines, fmt.Sprintf("take %s %s from account %s", h.Amount, h.Asset, h.Account))
	}
	if m.LossAccount != (chain.PublicKey{}) {
		lines = append(lines, fmt.Sprintf("deposits to account %s cover the rest", m.LossAccount))
	}
	return fmt.Sprintf("resolution %d:\n%s", m.Resolutions+1, output.Lines("  ", lines))
}

// next returns the vote that follows the earlier resolutions, if the chain has no others (PROTOCOL B28), and if the
// voter's own audit has found the events that the vote undoes.
func (p *plan) next(b *api.Bridge, a *bridge.Audit, earlier uint64) (*ledger.ResolveMessage, error) {
	if b.Resolutions != earlier {
		return nil, fmt.Errorf("--earlier is %d, but the chain has executed %d resolutions. A vote accepts what they "+
			"have taken from accounts: if one is not yours, see BRIDGE.md, Unauthorized resolutions",
			earlier, b.Resolutions)
	}
	i := slices.IndexFunc(p.Votes, func(v plannedVote) bool { return v.Bridge == b.Name && v.Resolutions == earlier })
	if i < 0 {
		return nil, fmt.Errorf("--plan has no resolution %d of bridge %s: write a new plan", earlier+1, b.Name)
	}
	m := (*ledger.ResolveMessage)(&p.Votes[i])
	switch d := a.Divergence; {
	case m.Keep < m.Events && (d == nil || m.Keep < d.Common):
		return nil, fmt.Errorf("--plan undoes event %d, which the contract has: do not vote", m.Keep+1)
	case d != nil && m.Keep > d.Common && (m.Events-m.Keep < ledger.MaxUndoneEvents || len(m.Take) > 0):
		return nil, fmt.Errorf("--plan keeps event %d, which the contract does not have: write a new plan", d.Common+1)
	}
	return m, nil
}

func (r *resolveFlags) vote(ctx context.Context, cmd *cobra.Command, p *command.Program, c *bothChains,
	a *bridge.Audit,
) error {
	var file plan
	data, err := os.ReadFile(r.plan)
	if err == nil {
		err = strictjson.Decode(data, &file)
	}
	if err != nil {
		return fmt.Errorf("--plan: %w", err)
	}
	m, err := file.next(c.bridge, a, r.earlier)
	if err != nil {
		return err
	}
	voter, err := p.LoadWalletKey(r.key)
	if err != nil {
		return err
	}
	if data, err = json.Marshal(m); err == nil {
		_, err = c.chain.NewSender(voter).Send(ctx, data)
	}
	if err != nil {
		return fmt.Errorf("vote: %w", err)
	}
	now, _, err := c.readBridge(ctx, m.Bridge)
	if err != nil {
		return err
	}
	result := "resolved\n" + describeStop(now)
	switch {
	case now.Resolutions == r.earlier:
		result = notDecided + "\n"
	case now.Resolutions <= file.Votes[len(file.Votes)-1].Resolutions:
		result = fmt.Sprintf("decided, and the plan has a further vote: send it with --earlier %d\n", r.earlier+1)
	}
	return output.Text(cmd, "%s%s", describeVote(m), result)
}
