package command

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/operator"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

func newCheckCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		id    string
		wait  time.Duration
	)
	cmd := &cobra.Command{
		Use: "check --stop ID", Short: "Check whether a node may be stopped now", Args: cobra.NoArgs,
		Long: "check asks all members, and succeeds if the chain goes on without the node ID: there is a leader,\n" +
			"and a majority of the voters besides ID answers, has caught up and can store blocks. A full disk,\n" +
			"or missing code, does not count against the others if ID has that problem too. check changes\n" +
			"nothing, so two operators who check at the same time may both get a yes. Check and stop one\n" +
			"machine after the other: in Ansible, with serial: 1.",
		Example: "  baton check --stop node2 --wait 5m",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := admin.AwaitSafe(cmd.Context(), wait, func(c *api.Cluster) error { return health.MayStop(c, id) })
			if admin.asJSON && c != nil {
				answer := map[string]any{"id": id, "may_stop": err == nil}
				if err != nil {
					answer["reason"] = err.Error()
				}
				err = errors.Join(err, output.JSON(cmd, answer))
			}
			if err != nil {
				return fmt.Errorf("do not stop %s now: %w", id, err)
			}
			if admin.asJSON {
				return nil
			}
			m, _ := operator.MemberOf(c, id)
			left := health.CountVoters(c)
			if m.Voter && m.Alive && !m.Empty {
				left.Silent = append(left.Silent, m)
			}
			return output.Text(cmd, "%s may stop; then: %v\n", health.Name(m.ID, m.Addr), left)
		},
	}
	admin.add(cmd, p)
	flagset.RequireString(cmd, &id, "stop", "id of the node (required)")
	cmd.Flags().DurationVar(&wait, "wait", 0, "how long to wait for a yes")
	return cmd
}
