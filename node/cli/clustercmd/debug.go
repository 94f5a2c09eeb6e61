package clustercmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
)

func newDebugPprofCmd(p *cmdutil.Program) *cobra.Command {
	var (
		file, out string
		seconds   int
	)
	cmd := &cobra.Command{
		Use: "pprof NAME --out FILE", Short: "Save a Go profile of a running node",
		Args: cmdutil.WithUsage(cobra.ExactArgs(1)),
		Long: "pprof saves a profile for `go tool pprof`. NAME is profile, for CPU time over --seconds, or one of\n" +
			"heap, allocs, goroutine, mutex, block and threadcreate, for a snapshot. The NAME trace saves an\n" +
			"execution trace for `go tool trace`. Profiles are served only on the admin socket.",
		RunE: func(cmd *cobra.Command, args []string) error {
			timeout := time.Duration(seconds)*time.Second + 30*time.Second
			n := operator.Node{Binary: &p.Binary, ConfigFile: file, Timeout: timeout}
			return n.WriteProfile(cmd.Context(), args[0], seconds, out)
		},
	}
	cmdutil.AddConfigFlag(cmd, &file)
	cmdutil.AddRequiredFlag(cmd, &out, "out", "file to write (required)")
	cmd.Flags().IntVar(&seconds, "seconds", 10, "duration of a CPU profile or trace in seconds, 1 to 300")
	return cmd
}
