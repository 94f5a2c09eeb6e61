package command

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/admin/history"
	"github.com/baton-ha/baton/node/api"
)

func newHistoryCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		since time.Duration
	)
	cmd := &cobra.Command{
		Use: "history", Short: "Show what has happened in the cluster", Args: cobra.NoArgs,
		Long: "history prints one timeline of all nodes that answer: leaders with the gap and the reason, members\n" +
			"that came, went, fell silent and returned, starts with their versions, pauses and recoveries. Each\n" +
			"node keeps the newest 300 events of each kind in state_dir. Times are those of the nodes' clocks.\n" +
			"The node of the config file need not run.",
		Example: "  baton history --since 2h",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := p.Load(admin.config)
			if err != nil {
				return err
			}
			answers, err := inspect[[]api.HistoryEntry](cmd.Context(), &admin, api.TopicHistory)
			missing := []string{}
			if err != nil && cfg.Replica() {
				return err
			} else if err != nil {
				missing = append(missing, "the other nodes: "+oneLine(err))
			}
			var records [][]api.HistoryEntry
			own := false
			for _, a := range answers {
				if a.Value != nil {
					records = append(records, *a.Value)
					own = own || a.ID == cfg.ID
				} else if a.ID != cfg.ID {
					missing = append(missing, health.Name(a.ID, a.Addr)+": "+a.Error)
				}
			}
			if !own {
				journal, err := history.Open(blockstore.Disk(), cfg.Paths().StateDir, cfg.ID)
				if err != nil {
					return fmt.Errorf("history of %s: %w", cfg.ID, err)
				}
				records = append(records, journal.Entries())
			}
			entries := slices.DeleteFunc(history.Merge(records...), func(e api.HistoryEntry) bool {
				return since > 0 && time.Since(time.UnixMilli(e.Time)) > since
			})
			return output.Result(cmd, admin.asJSON, map[string]any{"events": entries, "missing": missing}, "%s",
				p.withName(historyText(entries, missing)))
		},
	}
	admin.add(cmd, p)
	cmd.Flags().DurationVar(&since, "since", 0, "show only the events of this last period, such as 24h")
	return cmd
}

func historyText(entries []api.HistoryEntry, missing []string) string {
	rows := [][]string{{"TIME (UTC)", "KIND", "EVENT"}}
	for _, e := range entries {
		text := e.Text
		if e.Kind == "silent" || e.Kind == "returned" { // across a cut each side calls the other one silent
			text += " (seen by " + strings.Join(e.SeenBy, ", ") + ")"
		}
		rows = append(rows, []string{time.UnixMilli(e.Time).UTC().Format("2006-01-02 15:04:05.000"), e.Kind, text})
	}
	return table(rows) + output.Lines("Without the records of ", missing)
}

func newCheckCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		id    string
		wait  time.Duration
	)
	cmd := &cobra.Command{
		Use: "check --stop ID", Short: "Check whether a node may be stopped now", Args: cobra.NoArgs,
		Long: "check asks all members, and succeeds if the chain goes on without the node ID: there is a leader,\n" +
			"and a majority of the voters besides ID answers, has caught up and can store blocks. It changes\n" +
			"nothing, so two operators who check at the same time may both get a yes.",
		Example: "  baton check --stop node2 --wait 5m",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := admin.awaitSafe(cmd.Context(), wait, func(c *api.Cluster) error { return health.MayStop(c, id) })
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
			m, _ := memberOf(c, id)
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

func newPauseCmd(p *Program) *cobra.Command {
	var (
		admin  adminFlags
		length time.Duration
	)
	cmd := &cobra.Command{
		Use: "pause [--for 1h]", Short: "Pause the automatic changes of the members", Args: cobra.NoArgs,
		Long: "pause keeps the members as they are during planned work: a silent voter keeps its vote, no node\n" +
			"joins, and no learner is promoted automatically. Elections and the chain go on. The pause outlives\n" +
			"restarts and changes of the leader, and ends by itself. A second pause replaces the first.",
		Example: "  baton pause --for 2h",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if length < time.Second || length > api.MaxPause {
				return fmt.Errorf("--for is %v: want 1s to %v", length, api.MaxPause)
			}
			return admin.setPause(cmd, length)
		},
	}
	admin.add(cmd, p)
	cmd.Flags().DurationVar(&length, "for", time.Hour, "length of the pause")
	return cmd
}

func newResumeCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "resume", Short: "End a pause", Args: cobra.NoArgs,
		Long:    "resume ends a pause. A voter that has been silent for raftify.kick_after may lose its vote at once.",
		Example: "  baton resume",
		RunE:    func(cmd *cobra.Command, _ []string) error { return admin.setPause(cmd, 0) },
	}
	admin.add(cmd, p)
	return cmd
}

func (f *adminFlags) setPause(cmd *cobra.Command, length time.Duration) error {
	var paused api.Paused
	err := f.call(cmd.Context(), http.MethodPost, "/pause", api.PauseRequest{ForMs: length.Milliseconds()}, &paused)
	switch {
	case err != nil:
		return err
	case f.asJSON:
		return output.JSON(cmd, paused)
	case paused.Until == 0:
		return output.Text(cmd, "automatic changes of the members are resumed\n")
	}
	return output.Text(cmd, "automatic changes of the members are paused until %s\n", health.Date(paused.Until))
}

func newMessageDisableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "disable TYPE...", Short: "Reject the messages of some types", Args: cobra.MinimumNArgs(1),
		Long: "disable is for a handler that crashes or never returns. From now on each leader rejects the\n" +
			"transactions with a message of these types, and postpones such scheduled messages. That outlives\n" +
			"restarts, and ends with `message enable` or when the chain switches to another version. The\n" +
			"messages of the chain itself cannot be disabled.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, api.DisableRequest{Disable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func newMessageEnableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "enable TYPE...", Short: "Accept disabled messages again", Args: cobra.MinimumNArgs(1),
		Long: "enable undoes `message disable`. A postponed message runs at the time in its event due.postponed.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, api.DisableRequest{Enable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func (f *adminFlags) setDisabled(cmd *cobra.Command, req api.DisableRequest) error {
	var d api.Disabled
	if err := f.call(cmd.Context(), http.MethodPost, "/disabled", req, &d); err != nil {
		return err
	}
	return output.Result(cmd, f.asJSON, d, "disabled in version %s: %s\n", d.Version,
		cmp.Or(strings.Join(d.Types, ", "), "nothing"))
}
