package clustercmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func newPauseCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin  cmdutil.AdminFlags
		length time.Duration
	)
	cmd := &cobra.Command{
		Use: "pause [--for 1h]", Short: "Pause automatic membership changes", Args: cobra.NoArgs,
		Long: "pause freezes the cluster's membership during planned maintenance: an unresponsive voter keeps its\n" +
			"vote, no node joins, and no learner is promoted automatically. Elections and transactions are not\n" +
			"affected. The pause survives restarts and leader changes, and expires after --for. Running pause\n" +
			"again replaces the current pause.",
		Example: "  baton pause --for 2h",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if length < time.Second || length > adminapi.MaxPause {
				return fmt.Errorf("--for is %v: want 1s to %v", length, adminapi.MaxPause)
			}
			return setPause(&admin, cmd, length)
		},
	}
	admin.Add(cmd, p)
	cmd.Flags().Var(duration.Flag(&length, time.Hour), "for", "how long to pause")
	return cmd
}

func newResumeCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "resume", Short: "Resume automatic membership changes", Args: cobra.NoArgs,
		Long: "resume ends a pause early. A voter that has been unresponsive for longer than election.demote_after\n" +
			"may then lose its vote immediately.",
		Example: "  baton resume",
		RunE:    func(cmd *cobra.Command, _ []string) error { return setPause(&admin, cmd, 0) },
	}
	admin.Add(cmd, p)
	return cmd
}

func setPause(f *cmdutil.AdminFlags, cmd *cobra.Command, length time.Duration) error {
	paused, err := f.Client().Pause(cmd.Context(), length)
	switch {
	case err != nil:
		return err
	case f.AsJSON:
		return output.JSON(cmd, paused)
	case paused.Until == 0:
		return output.Text(cmd, "automatic membership changes have resumed\n")
	}
	return output.Text(cmd, "automatic membership changes are paused until %s\n", health.FormatTime(paused.Until))
}
