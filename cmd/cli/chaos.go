package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
)

// chaosProgram is the program that `baton chaos` runs. It is separate, so that the baton program contains no fault
// injection. It tests the built-in ledger.
const chaosProgram = "baton-chaos"

func newChaosCmd() *cobra.Command {
	return &cobra.Command{
		Use: "chaos [flags]", Short: "Test a local cluster with injected faults",
		Long: "chaos runs the program baton-chaos. It starts clusters in network namespaces on this machine,\n" +
			"partitions, kills, stops and restarts their nodes, and checks whether the chain forked, an\n" +
			"acknowledged payment was lost or a read was stale. `baton chaos --help` shows its flags. It\n" +
			"needs Linux and root.",
		Example:            "  baton chaos --duration 10m --out report\n  baton chaos --list",
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			self, err := os.Executable()
			if err != nil {
				return fmt.Errorf("find the program's own file: %w", err)
			}
			program := filepath.Join(filepath.Dir(self), chaosProgram)
			if _, err := os.Stat(program); err != nil {
				program, err = exec.LookPath(chaosProgram)
				switch {
				case err == nil:
				case slices.Contains(args, "--help"), slices.Contains(args, "-h"):
					return cmd.Help() // only the program itself knows its flags
				default:
					return fmt.Errorf("%s is neither in the folder of %s nor in PATH: run `make chaos-build`",
						chaosProgram, self)
				}
			}
			run := exec.CommandContext(cmd.Context(), program, append([]string{"--baton", self}, args...)...)
			run.Stdin = cmd.InOrStdin()
			run.Stdout = cmd.OutOrStdout()
			run.Stderr = cmd.ErrOrStderr()
			// After SIGTERM the program stops the test and writes its report, which takes a while.
			run.Cancel = func() error { return run.Process.Signal(syscall.SIGTERM) }
			run.WaitDelay = 20 * time.Minute
			var exit *exec.ExitError
			if err := run.Run(); errors.As(err, &exit) {
				return fmt.Errorf("chaos: the test failed (status %d)", exit.ExitCode())
			} else if err != nil {
				return fmt.Errorf("chaos: %w", err)
			}
			return nil
		},
	}
}
