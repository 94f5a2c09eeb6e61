package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newReloadCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "reload", Short: "Make a running node reload its config", Args: cobra.NoArgs,
		Long: "reload applies the settings that can change while the node is running, which `man 5 baton-config`\n" +
			"marks. It also rereads the token file and the API's TLS certificate. It prints the settings that\n" +
			"changed, and those that require a restart. If the config is invalid or a new certificate has\n" +
			"expired, nothing changes.\n\n" +
			"SIGHUP and `systemctl reload` do the same, but only write the result to the log.",
		Example: "  baton reload",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := p.Load(admin.ConfigFile)
			if err != nil {
				return err
			}
			host.ChownKeys(cmd.Context(), cfg.Service())
			done, err := admin.Client().Reload(cmd.Context())
			if err != nil {
				return err
			}
			return output.Result(cmd, admin.AsJSON, done, "%s\n", cmdutil.FormatReloadResult(done))
		},
	}
	admin.Add(cmd, p)
	return cmd
}
