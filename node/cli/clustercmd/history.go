package clustercmd

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func newHistoryCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		since time.Duration
	)
	cmd := &cobra.Command{
		Use: "history", Short: "Show a timeline of cluster events", Args: cobra.NoArgs,
		Long: "history merges the events recorded by all responding nodes into one timeline: leader changes with\n" +
			"their cause and the time without a leader, members that joined, left, stopped responding or\n" +
			"returned, node starts and their versions, key rotations, pauses and recoveries.\n\n" +
			"Each node keeps the latest 300 events of each kind in meta_dir, timestamped with its own clock.\n" +
			"The local node does not have to be running.",
		Example: "  baton history --since 2h",
		RunE: func(cmd *cobra.Command, _ []string) error {
			entries, missing, err := admin.Timeline(cmd.Context(), since)
			if err != nil {
				return err
			}
			err = output.Result(cmd, admin.AsJSON, map[string]any{"events": entries, "missing": missing}, "%s",
				p.SubstituteName(formatTimeline(entries)))
			output.Remark(cmd, "%s", p.SubstituteName(output.Lines("Events are missing from ", missing)))
			return err
		},
	}
	admin.Add(cmd, p)
	cmd.Flags().Var(duration.Flag(&since, 0), "since", "show only events newer than this, such as 24h")
	return cmd
}

func formatTimeline(entries []adminapi.TimelineEntry) string {
	rows := [][]string{{"TIME (UTC)", "KIND", "EVENT"}}
	for _, e := range entries {
		text := e.Text
		// During a partition each side reports the other as silent, so say who observed the event.
		if e.Kind == "silent" || e.Kind == "returned" {
			text += " (seen by " + strings.Join(e.SeenBy, ", ") + ")"
		}
		rows = append(rows, []string{time.UnixMilli(e.Time).UTC().Format("2006-01-02 15:04:05.000"), e.Kind, text})
	}
	return cmdutil.FormatTable(rows)
}
