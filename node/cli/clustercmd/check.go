package clustercmd

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// nodeCheck implements the `check` command. Exactly one of stop, wipe and voter is set to a node ID.
type nodeCheck struct {
	admin             cmdutil.AdminFlags
	stop, wipe, voter string
	wait              time.Duration
}

func newCheckCmd(p *cmdutil.Program) *cobra.Command {
	var c nodeCheck
	cmd := &cobra.Command{
		Use:   "check (--stop ID | --wipe ID | --voter ID)",
		Short: "Check whether a node is safe to stop or to wipe, or is a healthy voter",
		Args:  cobra.NoArgs,
		Long: "check --stop ID queries all members, and succeeds if the chain would keep running without that\n" +
			"node: there is a leader, and the other voters that it sees acknowledging blocks, and that report no\n" +
			"problem, still form a majority. A full disk or a missing application version does not count against\n" +
			"the other voters if ID has the same problem. check reserves nothing, so two operators who check at\n" +
			"the same time may both succeed. Check and stop one machine at a time (in Ansible, use serial: 1).\n\n" +
			"check --stop also fails if the node might not start again, because its files are invalid, its data\n" +
			"disk has less than 48 MiB free or a disk is failing. On the node's own machine, the installed\n" +
			"binary judges the config file, even if the running binary does not know all its keys. It also checks\n" +
			"the listen addresses, and that it contains the chain's application version.\n\n" +
			"During an upgrade, check --stop refuses a healthy voter, without waiting, if a voter with another\n" +
			"release has crashed within the last 10 minutes. If two releases have disagreed about a block in that\n" +
			"time, it refuses the voters that run the majority's release. To roll back, skip the check: see\n" +
			"operating/upgrade.md#roll-back-a-release.\n\n" +
			"check --wipe ID succeeds if the cluster can do without that node's data directory: the other\n" +
			"voters form a working majority, and a quorum of the other members stores its old blocks. Use it\n" +
			"before you stop a node to reinitialize, replace or remove it, because the other members may still\n" +
			"be backfilling from it. On a long chain, that can take hours.\n\n" +
			"check --voter ID succeeds if there is a leader, and ID is a voter that has caught up and can store\n" +
			"blocks. It must also be connected to the other healthy voters. Use it after starting a node. Unlike\n" +
			"`baton status --wait`, it ignores the other nodes' problems, as well as warnings that do not affect\n" +
			"voting, such as a failed backup or an expiring certificate.",
		Example: "  baton check --stop node2 --wait 5m\n  baton check --wipe node2 --wait 24h\n" +
			"  baton check --voter node2 --wait 5m",
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch c.stop + c.wipe + c.voter {
			case "":
			case c.stop:
				return c.checkStop(cmd)
			case c.wipe:
				return c.checkWipe(cmd)
			case c.voter:
				return c.checkVoter(cmd)
			}
			return errors.New("specify exactly one of --stop, --wipe and --voter")
		},
	}
	c.admin.Add(cmd, p)
	cmd.Flags().StringVar(&c.stop, "stop", "", "id of the node that you want to stop")
	cmd.Flags().StringVar(&c.wipe, "wipe", "", "id of the node whose data directory you want to discard")
	cmd.Flags().StringVar(&c.voter, "voter", "", "id of the node that should be a healthy voter")
	cmd.Flags().Var(duration.Flag(&c.wait, 0), "wait", "how long to wait for the check to succeed")
	return cmdutil.WithProgress(cmd)
}

// await polls the cluster until test succeeds for node id, or until --wait expires. With --json, it prints the outcome
// under the key field, unless no member responded.
func (c *nodeCheck) await(cmd *cobra.Command, id, field string, test func(*api.Cluster, string) error,
) (*api.Cluster, error) {
	view, err := c.admin.AwaitSafe(cmd.Context(), c.wait, func(view *api.Cluster) error { return test(view, id) })
	if c.admin.AsJSON && view != nil {
		result := map[string]any{"id": id, field: err == nil}
		if err != nil {
			result["reason"] = err.Error()
		}
		err = errors.Join(err, output.JSON(cmd, result))
	}
	return view, err
}

func (c *nodeCheck) checkStop(cmd *cobra.Command) error {
	view, err := c.await(cmd, c.stop, "may_stop", func(view *api.Cluster, id string) error {
		return c.admin.CheckStop(cmd.Context(), view, id)
	})
	if err != nil {
		return fmt.Errorf("do not stop %s now: %w%s", c.stop, err, rollbackAdvice(view, err))
	}
	if c.admin.AsJSON {
		return nil
	}
	return printSafeAction(cmd, view, "stop", c.stop)
}

// rollbackAdvice returns a sentence to append to a refusal of `check --stop` that a bad release may have caused, and
// otherwise "". view is nil if no member responded.
func rollbackAdvice(view *api.Cluster, refusal error) string {
	isCause := func(cause error) bool { return errors.Is(refusal, cause) }
	causes := []error{health.ErrBadRelease, health.ErrNoLeader, health.ErrTooFewVoters, operator.ErrNoResponse}
	if !slices.ContainsFunc(causes, isCause) || view != nil && !health.IsRollbackSafe(view) {
		return ""
	}
	return ". If a new release is the cause, roll back without this check: on each upgraded machine, install the " +
		"previous package and run `systemctl restart baton`, or run rollback.yml with that package"
}

func (c *nodeCheck) checkWipe(cmd *cobra.Command) error {
	view, err := c.await(cmd, c.wipe, "may_wipe", operator.CheckWipe)
	if err != nil {
		return fmt.Errorf("do not wipe %s now: %w", c.wipe, err)
	}
	if c.admin.AsJSON {
		return nil
	}
	return printSafeAction(cmd, view, "wipe", c.wipe)
}

// printSafeAction reports that it is safe to stop or wipe node id, and what the cluster can survive without that node.
func printSafeAction(cmd *cobra.Command, view *api.Cluster, verb, id string) error {
	m, _ := health.FindMember(view, id) // an invited node has no address
	name := health.FormatMember(id, m.Addr)
	left := health.Assess(health.Without(view, id))
	if left.Available() < left.Quorum { // the node is a learner, or has the same problem as the other voters
		return output.Text(cmd, "%s is safe to %s, but the cluster already lacks a healthy majority; "+
			"see `baton status`\n", name, verb)
	}
	return output.Text(cmd, "%s is safe to %s; that leaves %v\n", name, verb, left)
}

func (c *nodeCheck) checkVoter(cmd *cobra.Command) error {
	view, err := c.await(cmd, c.voter, "healthy_voter", health.CheckVoter)
	if err != nil {
		return fmt.Errorf("%s is not a healthy voter: %w", c.voter, err)
	}
	if c.admin.AsJSON {
		return nil
	}
	return output.Text(cmd, "%s is a healthy voter: %v\n", c.voter, health.Assess(view))
}
