package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func newUpgradeCmd(p *cmdutil.Program) *cobra.Command {
	return cmdutil.Group("upgrade", "Upgrade the chain to another application version",
		newUpgradeStatusCmd(p), newUpgradeRehearseCmd(p), newUpgradeProposeCmd(p), newUpgradeCancelCmd(p),
		newUpgradeConfirmCmd(p))
}

func newUpgradeStatusCmd(p *cmdutil.Program) *cobra.Command {
	var (
		api    cmdutil.APIFlags
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "status [--config FILE | --api URL,..]", Short: "Show the chain's version history and any pending upgrade",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			u, err := fetchUpgradeStatus(cmd.Context(), &api)
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, u, "%s", describeUpgrade(&u, noUpgrade))
		},
	}
	api.Add(cmd, p, true, 10*time.Second)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

func newUpgradeProposeCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		req   = adminapi.UpgradeRequest{Op: adminapi.UpgradePropose}
		wait  time.Duration
	)
	cmd := &cobra.Command{
		Use:   "propose --to VERSION [--wait 1m] [--force] [--ignore-replicas]",
		Short: "Propose an upgrade to another application version", Args: cobra.NoArgs,
		Long: "propose asks the chain to switch to another application version. The switch happens without\n" +
			"stopping any node, as soon as every voter runs a binary that contains the version and the chain's\n" +
			"listeners or approvers, if it has any, have confirmed it.\n\n" +
			"The switch does not wait for replicas, whatever their roles, so propose refuses a version\n" +
			"that any of them lacks. It checks those that have reported to a processor within the last minute.\n\n" +
			"With --wait, the command returns once the chain runs the new version. If the wait times out, the\n" +
			"command fails but the proposal remains pending.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := chain.CheckVersion(req.Version); err != nil {
				return fmt.Errorf("--to: %w", err)
			}
			r, err := admin.Client().Upgrade(cmd.Context(), req)
			p.Warn(cmd, r.Warnings)
			if err == nil && wait > 0 {
				r.Upgrade, err = admin.AwaitVersion(cmd.Context(), r.Upgrade, req.Version, wait)
			}
			if err != nil {
				return err
			}
			idle := noUpgrade
			if r.ChainVersion == req.Version {
				idle = "the chain now runs " + req.Version
			}
			return output.Result(cmd, admin.AsJSON, r, "%s", describeUpgrade(&r.Upgrade, idle))
		},
	}
	admin.Add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &req.Version, "to", "the new version (required)")
	cmd.Flags().Var(duration.Flag(&wait, 0), "wait",
		"how long to wait until the chain runs the version (default: return when it is proposed)")
	cmd.Flags().BoolVar(&req.Force, "force", false,
		"switch as soon as a majority of the voters has the version; the others stall until they are updated")
	cmd.Flags().BoolVar(&req.IgnoreReplicas, "ignore-replicas", false,
		"propose even if replicas of any role lack the version; they stall until they are updated")
	return cmdutil.Signing(cmdutil.WithProgress(cmd))
}

func newUpgradeCancelCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "cancel", Short: "Cancel the pending upgrade", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, err := admin.Client().Upgrade(cmd.Context(), adminapi.UpgradeRequest{Op: adminapi.UpgradeCancel})
			if err != nil {
				return err
			}
			return output.Result(cmd, admin.AsJSON, r.Upgrade, "%s", describeUpgrade(&r.Upgrade, noUpgrade))
		},
	}
	admin.Add(cmd, p)
	return cmd
}

func newUpgradeConfirmCmd(p *cmdutil.Program) *cobra.Command {
	var (
		tx = TxFlags{repeatable: true}
		to string
		at uint64
	)
	cmd := &cobra.Command{
		Use:   "confirm --api URL[,URL..] --key FILE --to VERSION",
		Short: "Confirm the proposed version, as a listener or approver",
		Args:  cobra.NoArgs,
		Long: "confirm signs the pending upgrade proposal with a listener's or approver's key. It fails unless\n" +
			"the proposal is for the version given in --to.\n" +
			repeatableTxHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("proposed-at") {
				open, err := tx.pendingProposal(cmd.Context(), to)
				if err != nil {
					return err
				}
				at = uint64(open.ProposedAt)
			}
			message, err := json.Marshal(map[string]any{
				"type": statemachine.ConfirmUpgrade, "version": to, "proposed_at": at,
			})
			if err != nil {
				return err
			}
			return tx.send(cmd, message)
		},
	}
	tx.addUnkeyed(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &to, "to", "the proposed version (required)")
	cmd.Flags().Uint64Var(&at, "proposed-at", 0,
		"height of the block that contains the proposal (default: the pending proposal's)")
	return cmdutil.Signing(cmd)
}

// fetchUpgradeStatus fetches the chain's upgrade status through the API or, with --config, through that node's admin
// socket.
func fetchUpgradeStatus(ctx context.Context, f *cmdutil.APIFlags) (api.Upgrade, error) {
	if f.Config != "" {
		n := operator.Node{Binary: &f.Program.Binary, ConfigFile: f.Config, Timeout: f.Timeout}
		return n.Client().UpgradeStatus(ctx)
	}
	ctx, c, done, err := f.Open(ctx)
	if err != nil {
		return api.Upgrade{}, err
	}
	defer done()
	return c.Upgrade(ctx)
}

// pendingProposal returns the pending upgrade proposal. It returns an error unless the proposal is for version.
func (f *TxFlags) pendingProposal(ctx context.Context, version string) (*api.UpgradeProposal, error) {
	u, err := fetchUpgradeStatus(ctx, &f.API)
	switch {
	case err != nil:
		return nil, err
	case u.ChainVersion == version:
		return nil, fmt.Errorf("the chain already runs %s: there is nothing to confirm", version)
	case u.Proposal == nil || u.Proposal.ProposedAt == 0:
		return nil, errors.New("no upgrade is pending: an operator must first run `upgrade propose`")
	case u.Proposal.Version != version:
		return nil, fmt.Errorf("the pending upgrade is to %s (proposed in block %d), not %s: nothing was confirmed",
			u.Proposal.Version, u.Proposal.ProposedAt, version)
	}
	return u.Proposal, nil
}

// noUpgrade ends the upgrade status if there is no proposal.
const noUpgrade = "no upgrade is pending"

// describeUpgrade formats the chain's version history, followed by the outdated replicas and the pending proposal. If
// there is no proposal, the last line is idle.
func describeUpgrade(u *api.Upgrade, idle string) string {
	var out strings.Builder
	line := func(format string, args ...any) { out.WriteString(fmt.Sprintf(format, args...) + "\n") }
	for _, v := range u.Versions {
		if v.To == 0 {
			line("version %s since block %d", v.Version, v.From)
		} else {
			line("version %s from block %d to %d", v.Version, v.From, v.To)
		}
	}
	if m := u.Migration; m != nil {
		line("migrating %s: %s so far", strings.Join(m.Names, ", then "), output.Count(m.Entries, "entry", "entries"))
		if m.Problem != "" {
			line("  the next step failed and will be retried: %s", m.Problem)
		}
	}
	p, required := u.Proposal, u.ChainVersion
	if p != nil {
		required = p.Version
	}
	for _, r := range u.OutdatedReplicas {
		line("%s", health.FormatOutdatedReplica(r, required))
	}
	if u.TooManyReplicas {
		line("%s", health.TooManyReplicas)
	}
	if p == nil {
		line("%s", idle)
		return out.String()
	}
	forced := ""
	if p.Force {
		forced = ", forced"
	}
	if p.Phase == api.PhaseActivating {
		line("upgrade to %s is pending (too late to cancel): %s", p.Version, p.Phase)
	} else {
		line("upgrade to %s is pending (proposed in block %d%s): %s", p.Version, p.ProposedAt, forced, p.Phase)
	}
	if p.Problem != "" {
		line("  %s", p.Problem)
	}
	if p.Phase == api.PhaseConfirming {
		line("  confirmed by %d of %d listeners and %d of %d approvers: either group is sufficient",
			p.Listeners.Have, p.Listeners.Need, p.Approvers.Have, p.Approvers.Need)
	}
	for _, id := range p.Ready {
		line("  %s is ready", id)
	}
	for _, m := range p.Missing {
		line("  %s is not ready: %s", m.ID, m.Reason)
	}
	return out.String()
}

// rehearsalTimeout is the default --timeout of `upgrade rehearse`, which reads and converts the entire state.
const rehearsalTimeout = 24 * time.Hour

func newUpgradeRehearseCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		req   adminapi.RehearsalRequest
	)
	cmd := &cobra.Command{
		Use:   "rehearse --to VERSION [--blocks 1000] [--force]",
		Short: "Replay recent blocks with another version, and show the differences",
		Args:  cobra.NoArgs,
		Long: "rehearse asks a running node to migrate a stored state to another application version, and to\n" +
			"replay the subsequent blocks with that version. It reports which transactions the version would\n" +
			"reject and which state entries would differ. The results are discarded, and the chain is not\n" +
			"affected. The node's binary must contain the version. Run the command on a follower.\n\n" +
			"rehearse also converts every entry of each MovedMap, shows a few entries before and after, and\n" +
			"estimates how long that migration will take. It warns if the version would reject transactions\n" +
			"in the meantime.\n\n" +
			"It fails if the version cannot read or convert an entry, if it cannot decode a scheduled message,\n" +
			"if the migration fails on the latest state, or if two runs give different results.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := chain.CheckVersion(req.Version); err != nil {
				return fmt.Errorf("--to: %w", err)
			}
			progress.Reportf(cmd.Context(), "waiting for the node to check its state and replay the blocks")
			r, err := admin.Client().RehearseUpgrade(cmd.Context(), req)
			if err != nil {
				return err
			}
			err = output.Result(cmd, admin.AsJSON, r, "%s", formatRehearsal(&r))
			p.Warn(cmd, r.Warnings)
			if err == nil && !r.Deterministic {
				err = errors.New(
					"two runs of the new version produced different states: the version is not deterministic and " +
						"must not be proposed")
			}
			return err
		},
	}
	admin.Add(cmd, p)
	timeout := cmd.Flags().Lookup("timeout")
	cobra.CheckErr(timeout.Value.Set(rehearsalTimeout.String()))
	timeout.DefValue = rehearsalTimeout.String()
	cmdutil.AddRequiredFlag(cmd, &req.Version, "to", "the version to try (required)")
	cmd.Flags().Uint64Var((*uint64)(&req.Blocks), "blocks", 1000, "maximum number of blocks to replay")
	cmd.Flags().BoolVar(&req.Force, "force", false, "run even on the leader, which slows down all clients")
	return cmdutil.WithProgress(cmd)
}

// formatRehearsal formats the report of `upgrade rehearse`.
func formatRehearsal(r *adminapi.Rehearsal) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	switch {
	case r.From > r.To && r.Skipped != "":
		line("migrated the state of block %d from %s to %s; no blocks were replayed", r.To, r.ChainVersion, r.Version)
	case r.From > r.To:
		line("migrated the state of block %d from %s to %s; no blocks were replayed, because there is no older "+
			"stored state", r.To, r.ChainVersion, r.Version)
	default:
		line("replayed blocks %d to %d with %s instead of %s: %s in %v (currently %v)", r.From, r.To, r.Version,
			r.ChainVersion, output.Count(r.Transactions, "transaction", "transactions"),
			fromMicros(r.NewMicros), fromMicros(r.CurrentMicros))
	}
	if r.Skipped != "" {
		line("  skipped older blocks, because %s", r.Skipped)
	}
	line("the switch will pause the chain for about %v", fromMicros(r.SwitchMicros))
	if m := r.Migration; m != nil {
		line("migrating %s will take about %v on idle nodes, and longer under load or with slow disks: %s in %s of "+
			"%v each (all converted, %d timed)",
			strings.Join(m.Names, ", "), time.Duration(m.Millis)*time.Millisecond,
			output.Count(m.Entries, "entry", "entries"), output.Count(m.Blocks, "block", "blocks"),
			fromMicros(m.StepMicros), m.Tried)
		for _, order := range m.Unavailable {
			line("  until then, messages and queries that iterate over %s can fail with chain.ErrMoving", order)
		}
	}
	for _, c := range r.Conversions {
		line("converting %s to %s changes or drops fields in %d of %s; sample:", c.From, c.To, c.Changed,
			output.Count(c.Entries, "entry", "entries"))
		for _, e := range c.Examples {
			line("  before  %s  %s", e.OldKey, e.OldValue)
			line("  after   %s  %s", e.NewKey, e.NewValue)
			if len(e.Fields) > 0 {
				line("          %s", formatFieldDiffs(e.Fields, 0))
			}
		}
	}
	if r.Migration != nil {
		line("the comparison below converts the current entries first, and leaves out the events")
	}
	line("%s would be rejected", output.Count(r.RejectedCount, "transaction", "transactions"))
	for _, x := range r.Rejected {
		line("  block %d, transaction %d: %s", x.Height, x.Index, x.Reason)
	}
	var parts []string
	for _, prefix := range slices.Sorted(maps.Keys(r.Prefixes)) {
		parts = append(parts, fmt.Sprintf("%d in %s", r.Prefixes[prefix], prefix))
	}
	line("%s would differ%s", output.Count(r.DifferenceCount, "state entry", "state entries"),
		strings.TrimSuffix(": "+strings.Join(parts, ", "), ": "))
	for _, d := range r.Differences {
		line("  %s %s: %s", d.Prefix, d.Key, formatFieldDiffs(d.Fields, d.MoreFields))
	}
	return b.String()
}

// formatFieldDiffs formats the fields that differ in one entry, as in "points is 100 instead of 110".
func formatFieldDiffs(fields []adminapi.FieldDifference, more int) string {
	var parts []string
	for _, f := range fields {
		text := cmp.Or(f.New, "absent") + " instead of " + cmp.Or(f.Current, "absent")
		if f.Path != "" {
			text = f.Path + " is " + text
		}
		parts = append(parts, text)
	}
	if more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return cmp.Or(strings.Join(parts, ", "), "only the encoding differs")
}

func fromMicros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }
