package command

import (
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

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
	err := f.Call(cmd.Context(), http.MethodPost, "/pause", api.PauseRequest{ForMs: length.Milliseconds()}, &paused)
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
