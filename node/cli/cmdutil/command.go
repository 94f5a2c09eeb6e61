package cmdutil

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Group returns a parent command for subs, whose help shows their examples. Running it without a valid subcommand is
// an error.
func Group(use, short string, subs ...*cobra.Command) *cobra.Command {
	names := make([]string, len(subs))
	var examples []string
	for i, sub := range subs {
		names[i] = sub.Name()
		if sub.Example != "" {
			examples = append(examples, sub.Example)
		}
	}
	g := &cobra.Command{
		Use: use, Short: short, Example: strings.Join(examples, "\n"),
		// For an unknown subcommand, report the subcommand instead of complaining about its flags.
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: func(cmd *cobra.Command, args []string) error {
			what := "missing command"
			if len(args) > 0 {
				what = fmt.Sprintf("unknown command %q", args[0])
			}
			return fmt.Errorf("%s after %s: want one of %s", what, cmd.CommandPath(), strings.Join(names, ", "))
		},
	}
	g.AddCommand(subs...)
	return g
}

// WithUsage returns check with the command's usage line added to its errors, so that they name the expected arguments.
func WithUsage(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return fmt.Errorf("%s %w; usage: %s", cmd.Name(), err, cmd.UseLine())
		}
		return nil
	}
}
