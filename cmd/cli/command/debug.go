package command

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/operator"
)

func newDebugPprofCmd(p *Program) *cobra.Command {
	var (
		file, out string
		seconds   int
	)
	cmd := &cobra.Command{
		Use: "pprof NAME --out FILE", Short: "Write a profile of a running node",
		Args: cobra.ExactArgs(1),
		Long: "pprof writes a profile for `go tool pprof`: profile is the CPU time over --seconds; heap,\n" +
			"allocs, goroutine, mutex, block and threadcreate are current values. trace is for `go tool\n" +
			"trace`. Only the admin socket serves profiles.",
		RunE: func(cmd *cobra.Command, args []string) error {
			timeout := time.Duration(seconds)*time.Second + 30*time.Second
			n := operator.Node{Binary: &p.Binary, ConfigFile: file, Timeout: timeout}
			return n.WriteProfile(cmd.Context(), args[0], seconds, out)
		},
	}
	addConfig(cmd, &file)
	flagset.RequireString(cmd, &out, "out", "file to write (required)")
	cmd.Flags().IntVar(&seconds, "seconds", 10, "duration of profile and trace, 1 to 300")
	return cmd
}
