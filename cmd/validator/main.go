// Command baton-validator is a highly available remote signer for a CometBFT validator. It runs on three or five
// machines, which agree on every vote and proposal before they sign it. See README.md for details.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/terminal"
	"github.com/baton-ha/baton/node/cli/terminal/logqueue"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/cli/terminal/typedflags"
)

// version is set by the linker.
var version = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	logs := logqueue.New(os.Stderr)
	root := rootCommand()
	typedflags.Apply(root)
	root.SetErr(logs)
	status := 0
	if err := root.ExecuteContext(ctx); err != nil {
		status = 1
		if v, ok := errors.AsType[*verdictError](err); ok {
			status = int(v.verdict)
		}
		_, _ = fmt.Fprintln(logs, terminal.ErrorPrefix()+"baton-validator:",
			terminal.Sanitize(strings.ReplaceAll(err.Error(), "\n", "; ")))
	}
	stop()
	logs.Close()
	os.Exit(status)
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use: "baton-validator", Short: "Run one CometBFT validator on several machines without double signing",
		Version:      version,
		SilenceUsage: true, SilenceErrors: true, Args: cobra.NoArgs,
	}
	root.PersistentFlags().StringP("config", "c", "/etc/baton-validator/config.json", "this machine's config file")
	root.AddCommand(initCommand(), runCommand(), statusCommand(), importCommand(), exportCommand(), transferCommand(),
		forgetCommand(), memberCommand())
	return root
}

// configPath returns the value of the flag --config.
func configPath(cmd *cobra.Command) string { return cmd.Flag("config").Value.String() }

// withConfig returns the RunE of a command that needs the config of this machine.
func withConfig(do func(*cobra.Command, *config) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(configPath(cmd))
		if err != nil {
			return err
		}
		return do(cmd, cfg)
	}
}

func runCommand() *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "Run the signer for this machine's CometBFT nodes", Args: cobra.NoArgs,
		RunE: withConfig(func(cmd *cobra.Command, cfg *config) error {
			out := terminal.NewLogWriter(cmd.ErrOrStderr(), true, time.RFC3339)
			log := zerolog.New(out).With().Timestamp().Logger()
			logs, ok := cmd.ErrOrStderr().(*logqueue.Queue)
			if !ok {
				return run(cmd.Context(), cfg, log)
			}
			logs.ReportTo(log)
			return run(cmd.Context(), cfg, log, logs.Metric("baton_validator_log_lines_dropped_total",
				"Log lines dropped because the log reader was too slow or had exited."))
		}),
	}
}

func transferCommand() *cobra.Command {
	to := ""
	cmd := &cobra.Command{
		Use: "transfer", Short: "Transfer leadership to another machine, for example before maintenance",
		Long: "Transfer hands leadership to another machine that can sign, and fails if there is none. On a machine\n" +
			"that is not the leader, it only prints the leader.",
		Args: cobra.NoArgs,
		RunE: withConfig(func(cmd *cobra.Command, cfg *config) error {
			var leader string
			if err := callControl(cmd.Context(), cfg, "transfer", transferRequest{To: to}, &leader); err != nil {
				return err
			}
			return printLine(cmd, "machine %s is the leader", leader)
		}),
	}
	cmd.Flags().StringVar(&to, "to", "", "ID of the new leader (chosen automatically by default)")
	return cmd
}

// printLine prints a line of command output to stdout, made safe for display in a terminal.
func printLine(cmd *cobra.Command, format string, args ...any) error {
	return output.Text(cmd, format+"\n", args...)
}
