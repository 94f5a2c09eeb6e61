package cmdutil

import (
	"encoding/json"
	"fmt"
	"os"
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

// AddJSON adds the --json flag, which every command that prints data supports.
func AddJSON(cmd *cobra.Command, asJSON *bool) {
	cmd.Flags().BoolVar(asJSON, "json", false, "print JSON")
}

// AddKey adds the required --key flag.
func AddKey(cmd *cobra.Command, file *string) { RequireString(cmd, file, "key", "key file (required)") }

// RequireString adds a required string flag.
func RequireString(cmd *cobra.Command, value *string, name, usage string) {
	cmd.Flags().StringVar(value, name, "", usage)
	cobra.CheckErr(cmd.MarkFlagRequired(name))
}

// AddApp adds the --app flag. Pass its value to [ReadSection].
func AddApp(cmd *cobra.Command, app *string) {
	cmd.Flags().StringVar(app, "app", "",
		"application settings for the app section of genesis.json: a file or inline JSON")
}

// ReadSection returns the JSON object given in --app, which is either inline JSON or the path of a file. The result is
// empty if the flag was not set.
func ReadSection(app string) (json.RawMessage, error) {
	if app == "" || strings.HasPrefix(strings.TrimSpace(app), "{") {
		return json.RawMessage(app), nil
	}
	text, err := os.ReadFile(app)
	if err != nil {
		return nil, fmt.Errorf("--app: %w", err)
	}
	return text, nil
}
