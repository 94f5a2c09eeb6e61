package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	watchEvery = time.Second
	waitEvery  = 200 * time.Millisecond
	// promotionTime is how long `status --wait` waits for the vote of a learner that has caught up. It is limited,
	// because a learner gets none during a pause.
	promotionTime = 10 * time.Second
)

// statusReport is the output of `status --json`. Without an answer of a node it has only the verdict.
type statusReport struct {
	*api.Status
	Verdict api.Verdict         `json:"verdict"`
	Nodes   []api.ClusterMember `json:"nodes"`

	cluster api.Cluster
}

func newStatusCmd(p *Program) *cobra.Command {
	var (
		flags         APIFlags
		asJSON, watch bool
		limit         time.Duration
	)
	cmd := &cobra.Command{
		Use: "status [--config FILE | --api URL]", Short: "Show the state of the cluster", Args: cobra.NoArgs,
		Long: "status prints a verdict, the next step, and one line for each node, as one node sees the cluster.\n" +
			"A star marks the leader. LAG is the number of blocks that a node is behind the leader, HEARD the\n" +
			"age of its last report, and RTT the round trip of that report.\n\n" +
			"The exit status is 0 if all is well, 1 if the chain works and something needs attention, and 2\n" +
			"if transactions do not become final or no node answers. A wrong flag or config gives no verdict,\n" +
			"and the exit status 1 as with all commands.",
		Example: "  baton status --wait 2m\n  baton status --api http://127.0.0.1:7002",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, c, done, err := flags.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			for end, promoted := time.Now().Add(limit), time.Now().Add(promotionTime); ; {
				r := readStatus(cmd.Context(), c, flags.timeout)
				if watch && cmd.Context().Err() != nil {
					return nil
				}
				learners := limit > 0 && r.judgeLearners()
				if r.Verdict.Level != api.LevelOK {
					promoted = time.Now().Add(promotionTime)
				}
				waits := r.Verdict.Level != api.LevelOK || learners && time.Now().Before(promoted)
				if waits && time.Now().Before(end) && wait.Sleep(cmd.Context(), waitEvery) {
					continue
				}
				if err := p.printStatus(cmd, &r, asJSON, watch); err != nil {
					return err
				}
				if !watch {
					return exitWith(r.Verdict.Level)
				}
				if !wait.Sleep(cmd.Context(), watchEvery) {
					return nil
				}
			}
		},
	}
	flags.Add(cmd, p, true, 5*time.Second)
	cmd.Flags().Lookup("timeout").Usage = "how long to wait for the answer of each node"
	flagset.AddJSON(cmd, &asJSON)
	cmd.Flags().BoolVar(&watch, "watch", false, "print the status every second, until interrupted")
	cmd.Flags().DurationVar(&limit, "wait", 0, "how long to wait for the verdict OK, and for learners to catch up")
	cmd.MarkFlagsMutuallyExclusive("watch", "wait")
	return cmd
}

// judgeLearners turns the verdict OK into a warning if a learner has not caught up, and reports whether there is a
// learner. A member that has left does not count.
func (r *statusReport) judgeLearners() (found bool) {
	for _, m := range r.Nodes {
		if m.Voter || m.Held {
			continue
		}
		found = true
		if r.Verdict.Level == api.LevelOK && (!health.Fresh(m) || m.Empty || m.Syncing || !m.Ready) {
			r.Verdict.Level = api.LevelWarning
			r.Verdict.Text = fmt.Sprintf("WARNING: %v. The learner %s has not caught up",
				health.CountVoters(&r.cluster), health.Name(m.ID, m.Addr))
		}
	}
	return found
}

// exitWith returns the result of a command that has printed a verdict.
func exitWith(level api.Level) error {
	if level == api.LevelOK {
		return nil
	}
	return exitError(level.ExitStatus())
}

// readStatus returns the view of the first node that has a leader, or else of the first that answers. It asks each node
// once, because `status` should not wait for a cluster that is down.
func readStatus(ctx context.Context, c *client.Client, timeout time.Duration) statusReport {
	var leaderless, refusing []statusReport
	var errs []error
	for _, url := range c.URLs() {
		limit, cancel := context.WithTimeout(ctx, timeout)
		status, err := c.StatusOf(limit, url)
		var view api.Cluster
		if err == nil {
			view, err = c.ClusterOf(limit, url)
		}
		cancel()
		r := statusReport{Status: &status, Verdict: view.Verdict, Nodes: view.Members, cluster: view}
		switch refusal, refused := errors.AsType[*api.Error](err); {
		case err == nil && view.Leader != "":
			return r
		case err == nil:
			leaderless = append(leaderless, r)
		case refused && refusal.Status == http.StatusServiceUnavailable:
			refusing = append(refusing, criticalStatus("STANDBY: "+refusal.Message,
				"`baton recover show` has the details."))
		case client.RefusesToken(err):
			refusing = append(refusing, criticalStatus("REFUSED: "+oneLine(err),
				"Give a token with the scope monitor in --token, or use --config on the node's machine."))
		default:
			errs = append(errs, err)
		}
	}
	return slices.Concat(leaderless, refusing, []statusReport{criticalStatus(
		"NO ANSWER: "+oneLine(cmp.Or(errors.Join(errs...), ctx.Err(), os.ErrInvalid)),
		"Check that the node is running, or ask another one with --api.")})[0]
}

func criticalStatus(text, next string) statusReport {
	return statusReport{
		Verdict: api.Verdict{Level: api.LevelCritical, Text: text, Next: next}, Nodes: []api.ClusterMember{},
	}
}

// withName puts the name of this program into the commands that a text names.
func (p *Program) withName(text string) string {
	return strings.ReplaceAll(text, "`baton ", "`"+p.Name+" ")
}

func (p *Program) printStatus(cmd *cobra.Command, r *statusReport, asJSON, watch bool) error {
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
		if _, err := fmt.Fprintln(cmd.OutOrStdout(), head+health.Date(time.Now().UnixMilli())); err != nil {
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
			rows = append(rows, memberRow(&r.cluster, m))
		}
		if r.State == api.StateReplica {
			rows = append(rows, replicaRow(r))
		}
		text += "\n" + table(rows)
	}
	return output.Text(cmd, "%s", p.withName(text))
}

// table returns rows as text with aligned columns.
func table(rows [][]string) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, strings.Join(row, "\t")) //nolint:errcheck // into memory
	}
	_ = w.Flush() // into memory
	return text.String()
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
	if m.HeardMs < 0 {
		return []string{mark + m.ID, m.Addr, role, "-", "-", "-", unheard, "never", "-", "-", "-"}
	}
	age := time.Duration(m.HeardMs) * time.Millisecond
	heard, rtt := health.Length(age)+" ago", health.Length(micros(m.RTTMicros))
	lag, since := fmt.Sprint(m.Lag), health.Date(c.Time-m.HeardMs-m.UptimeMs)
	state := reasons(m.Problems)
	if m.ID == c.Node {
		heard, rtt = "self", "-"
	} else if !health.Fresh(m) || !m.Alive && !m.Empty {
		lag = fmt.Sprint(max(c.Height, m.Height) - m.Height)
		rtt, since = "-", "-"
		state = unheard
	}
	return []string{
		mark + m.ID, m.Addr, role, fmt.Sprint(m.Height), lag, fmt.Sprint(m.Term), state, heard, rtt, m.Version, since,
	}
}

// replicaRow returns the line of the replica that has answered. It is no member.
func replicaRow(r *statusReport) []string {
	c := &r.cluster
	lag := "-"
	if leader, ok := memberOf(c, c.Leader); ok {
		lag = fmt.Sprint(max(leader.Height, c.Height) - c.Height)
	}
	return []string{
		"  " + c.Node, "-", "replica", fmt.Sprint(c.Height), lag, "-", reasons(c.Problems), "self", "-", "-", "-",
	}
}

func reasons(problems []api.Problem) string {
	var words []string
	for _, p := range problems {
		words = append(words, string(p.Reason))
	}
	return cmp.Or(strings.Join(slices.Compact(words), ","), "ok")
}
