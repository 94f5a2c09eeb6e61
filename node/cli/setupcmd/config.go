package setupcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newConfigCheckCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		as    string
		local bool
	)
	cmd := &cobra.Command{
		Use: "check", Short: "Validate a config file and the files that it refers to", Args: cobra.NoArgs,
		Long: "check validates a node's config as `baton run` would, including environment variables, without\n" +
			"starting the node. It reads the config, the genesis file and the key files, checks their\n" +
			"permissions, and verifies that they match each other and the application in this binary. An\n" +
			"expired certificate is an error, and so is a host name that resolves only to a loopback address.\n" +
			"The binary must contain the application version of the node's chain, unless the node is an observer.\n\n" +
			"Like each start of the service, check makes the service user the owner of the key files. It then\n" +
			"tests access to all files and directories as that user. If the systemd unit's sandbox blocks a\n" +
			"path or a port, it prints a drop-in that allows it.\n\n" +
			"check also compares the members, keys and timings with those of the other running nodes, and fails\n" +
			"if a difference would prevent this node from working. It warns about environment variables that\n" +
			"override the file or match no config key, and about non-loopback listeners without tokens or\n" +
			"without TLS. It also warns if peers differs from the members that the node has stored.",
		Example: "  baton config check",
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, err := admin.CheckConfig(cmd.Context(), as, local)
			if err != nil {
				return err
			}
			file := admin.ConfigFile
			text := fmt.Sprintf("%s is valid: node %s, cluster size %d, chain %s\n",
				file, r.Config.ID, len(r.Config.Peers), r.ChainID)
			if r.Config.IsReplica() {
				text = fmt.Sprintf("%s is valid: replica %s of chain %s\n", file, r.Config.ID, r.ChainID)
			}
			if len(r.Compared) > 0 {
				text += "compared with " + strings.Join(r.Compared, ", ") + "\n"
			}
			report, err := json.Marshal(r)
			if err != nil {
				return err
			}
			err = output.Result(cmd, admin.AsJSON, json.RawMessage(settings.RedactURLs(string(report))), "%s", text)
			warnings := output.Lines("warning: ", slices.Concat(r.Differences, r.Warnings))
			output.Remark(cmd, "%s", p.SubstituteName(warnings))
			return err
		},
	}
	admin.Add(cmd, p)
	cmdutil.AddUserFlag(cmd, &as)
	cmd.Flags().BoolVar(&local, "local", false, "skip the comparison with the other nodes")
	return cmdutil.WithProgress(cmd)
}

func newConfigGetCmd(p *cmdutil.Program) *cobra.Command {
	var (
		file   string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "get [KEY]", Short: "Print a setting, or all settings",
		Args: cmdutil.WithUsage(cobra.MaximumNArgs(1)),
		Long: "get prints the value that the node would use at its next start, whether it comes from an\n" +
			"environment variable, the file or the default. Strings are printed without quotes, and lists and\n" +
			"sections as JSON. URLs that may contain a password or an API key are shortened to their host.",
		Example: "  baton config get api.listen",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := p.Load(file)
			if err != nil {
				return err
			}
			var value json.RawMessage
			if len(args) == 0 {
				value, err = json.Marshal(c)
			} else {
				value, err = c.Get(args[0])
			}
			if err != nil {
				return withKeyHint(p, err)
			}
			value = json.RawMessage(settings.RedactURLs(string(value)))
			var text string
			if asJSON || json.Unmarshal(value, &text) != nil {
				return output.JSON(cmd, value)
			}
			return output.Text(cmd, "%s\n", text)
		},
	}
	cmdutil.AddConfigFlag(cmd, &file)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

func withKeyHint(p *cmdutil.Program, err error) error {
	if errors.Is(err, config.ErrUnknownKey) {
		return fmt.Errorf("%w (lists and the app section have no subkeys): run `%s config get` to list all keys",
			err, p.Name)
	}
	return err
}

func newConfigSetCmd(p *cmdutil.Program) *cobra.Command {
	var (
		file   string
		opts   operator.SetOptions
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "set KEY VALUE [KEY VALUE]...", Short: "Change settings in a config file",
		Long: "set changes one or more keys atomically. It refuses the change if the resulting config is invalid,\n" +
			"or if the node could not start or find its data with it. Strings and durations need no quotes, a\n" +
			"list of strings may be comma-separated, and all other values are JSON.\n\n" +
			"Even with --force, set refuses to add a URL with a password to a world-readable file.\n\n" +
			"set prints the keys that changed, and which of them require a restart. If the file already\n" +
			"contains the values, set leaves it untouched and succeeds.",
		Example: "  baton config set retention.period 7d log.level warn",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args)%2 != 0 {
				return errors.New("expected KEY VALUE pairs, such as `log.level debug`")
			}
			change, err := p.SetConfig(cmd.Context(), file, args, opts)
			if err != nil {
				return fmt.Errorf("%s was not changed: %w", file, withKeyHint(p, err))
			}
			err = output.Result(cmd, asJSON, change, "%s %s\n", file, formatConfigChange(change, opts.DryRun))
			switch {
			case opts.DryRun:
			case len(change.Restart) > 0:
				output.Remark(cmd, "restart the node to apply the change\n")
			case len(change.Changed) > 0:
				output.Remark(cmd, "run `%s reload` to apply the change to a running node\n", p.Name)
			}
			output.Remark(cmd, "%s", output.Lines("warning: ", change.Warnings))
			return err
		},
	}
	cmdutil.AddConfigFlag(cmd, &file)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	cmd.Flags().BoolVar(&opts.Force, "force", false,
		"validate only the values, not whether the node could start on this machine")
	cmd.Flags().BoolVar(&opts.DryRun, "dry-run", false,
		"report the changes without making them; does not test the service's access to files and ports")
	return cmd
}

// formatConfigChange describes the result of `config set`. It is printed after the name of the file.
func formatConfigChange(change *operator.ConfigChange, dryRun bool) string {
	if len(change.Changed) == 0 {
		return "already contains these values"
	}
	keys := strings.Join(change.Changed, ", ")
	text := "updated: " + keys
	if dryRun {
		text = "would change: " + keys
	}
	if len(change.Restart) > 0 {
		text += "; needs a restart: " + strings.Join(change.Restart, ", ")
	}
	return text
}
