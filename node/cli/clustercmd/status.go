package clustercmd

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// watchInterval is the refresh interval of `status --watch`.
const watchInterval = time.Second

func newStatusCmd(p *cmdutil.Program) *cobra.Command {
	var (
		flags         cmdutil.APIFlags
		asJSON, watch bool
		limit         time.Duration
	)
	cmd := &cobra.Command{
		Use: "status [--config FILE | --api URL]", Short: "Show the health of the cluster", Args: cobra.NoArgs,
		Long: "status shows the cluster as one node sees it: a verdict on its health, the next step to take, and\n" +
			"a line for each node. A star marks the leader. LAG is how many blocks a node is behind the leader,\n" +
			"HEARD is the age of its last report, and RTT is that report's round-trip time. A note lists each\n" +
			"node that needs a restart because its config file or binary has changed. With --config, another\n" +
			"note appears if that file's list of peers is outdated. These notes do not affect the verdict.\n\n" +
			"The exit status is 0 if all is well, 1 if the chain works but something needs attention, and 2 if\n" +
			"transactions cannot become final or no node responds. As with all commands, an invalid flag or\n" +
			"config also gives exit status 1, but no verdict.\n\n" +
			"With --wait, a warning that old blocks have too few copies is printed, but the exit status is 0,\n" +
			"because a backfill can take days. Use `baton check --wipe` before you discard a node's data.",
		Example: "  baton status --wait 2m\n  baton status --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, c, done, err := flags.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			for {
				r := operator.AwaitStatus(cmd.Context(), c, flags.Timeout, limit)
				if watch && cmd.Context().Err() != nil {
					return nil
				}
				if flags.Config != "" {
					r.Verdict.Notes = append(r.Verdict.Notes, p.OutdatedPeers(flags.Config)...)
				}
				if err := printStatus(p, cmd, &r, asJSON, watch); err != nil {
					return err
				}
				if limit > 0 && r.Healthy {
					return nil
				}
				if !watch {
					return exitErrorFor(r.Verdict.Level)
				}
				if !wait.Sleep(cmd.Context(), watchInterval) {
					return nil
				}
			}
		},
	}
	flags.Add(cmd, p, true, 10*time.Second) // long enough for DNS to fall back from a dead name server, which takes 5 s
	cmd.Flags().Lookup("timeout").Usage = "how long to wait for each node's response"
	cmdutil.AddJSONFlag(cmd, &asJSON)
	cmd.Flags().BoolVar(&watch, "watch", false, "print the status every second, until interrupted")
	cmd.Flags().Var(duration.Flag(&limit, 0), "wait",
		"how long to wait for an OK verdict, and for learners to catch up")
	cmd.MarkFlagsMutuallyExclusive("watch", "wait")
	return cmdutil.WithProgress(cmd)
}

func printStatus(p *cmdutil.Program, cmd *cobra.Command, r *operator.Report, asJSON, watch bool) error {
	if asJSON {
		return output.JSON(cmd, r)
	}
	if watch {
		head := "\n"
		if f, ok := cmd.OutOrStdout().(*os.File); ok {
			if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
				head = "\x1b[H\x1b[2J" // clears the terminal
			}
		}
		if _, err := fmt.Fprintln(cmd.OutOrStdout(), head+health.FormatTime(time.Now().UnixMilli())); err != nil {
			return err
		}
	}
	text := r.Verdict.Text + "\n" + output.Lines("  - ", r.Verdict.Notes)
	if r.Verdict.Next != "" {
		text += "Next: " + r.Verdict.Next + "\n"
	}
	if len(r.Nodes) > 0 {
		rows := [][]string{
			{"  NODE", "ADDRESS", "ROLE", "HEIGHT", "LAG", "TERM", "HEALTH", "HEARD", "RTT", "VERSION", "UP SINCE"},
		}
		for _, m := range r.Nodes {
			rows = append(rows, memberRow(&r.Cluster, m))
		}
		if r.State == api.StateReplica {
			rows = append(rows, replicaRow(r))
		}
		text += "\n" + cmdutil.FormatTable(rows)
	}
	return output.Text(cmd, "%s", p.SubstituteName(text))
}

func memberRow(c *api.Cluster, m api.ClusterMember) []string {
	mark, role := "  ", "follower"
	switch {
	case m.ID == c.Leader:
		mark, role = "* ", "leader"
	case m.Held:
		role = "left"
	case c.ConfigVersion == 0:
		role = "-"
	case !m.Voter:
		role = "learner"
	case !m.Alive || c.Leader == "":
		role = "voter"
	}
	unheard := "silent"
	if m.Alive {
		unheard = "no report"
	}
	if m.ReportAgeMs < 0 {
		return []string{mark + m.ID, m.Addr, role, "-", "-", "-", unheard, "never", "-", "-", "-"}
	}
	age := time.Duration(m.ReportAgeMs) * time.Millisecond
	heard, rtt := health.FormatDuration(age)+" ago", health.FormatDuration(time.Duration(m.RTTMicros)*time.Microsecond)
	lag, since := fmt.Sprint(m.Lag), health.FormatTime(c.Time-m.ReportAgeMs-m.UptimeMs)
	state := formatReasons(m.Problems)
	if m.ID == c.Node {
		heard, rtt = "self", "-"
	} else if !health.HasFreshReport(m) || m.Unreachable || !m.Alive && !m.Empty {
		lag = fmt.Sprint(max(c.Height, m.Height) - m.Height)
		rtt, since = "-", "-"
		state = unheard
	}
	return []string{
		mark + m.ID, m.Addr, role, fmt.Sprint(m.Height), lag, fmt.Sprint(m.Term), state, heard, rtt, m.Version, since,
	}
}

// replicaRow returns the table row for the replica that produced the report. Replicas are not members, so it is
// missing from r.Nodes.
func replicaRow(r *operator.Report) []string {
	c := &r.Cluster
	lag := "-"
	if leader, ok := health.FindMember(c, c.Leader); ok {
		lag = fmt.Sprint(max(leader.Height, c.Height) - c.Height)
	}
	return []string{
		"  " + c.Node, "-", "replica", fmt.Sprint(c.Height), lag, "-", formatReasons(c.Problems), "self", "-", "-", "-",
	}
}

func formatReasons(problems []api.Problem) string {
	var words []string
	for _, p := range problems {
		words = append(words, string(p.Reason))
	}
	return cmp.Or(strings.Join(slices.Compact(words), ","), "ok")
}

// exitErrorFor converts a health level into a command's return value: nil for OK, and otherwise a [cmdutil.ExitError].
func exitErrorFor(level api.Level) error {
	if level == api.LevelOK {
		return nil
	}
	return cmdutil.ExitError(level.ExitStatus())
}
