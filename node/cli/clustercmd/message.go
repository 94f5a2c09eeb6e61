package clustercmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

func newMessageDisableCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "disable TYPE...", Short: "Reject all messages of the given types",
		Args: cmdutil.WithUsage(cobra.MinimumNArgs(1)),
		Long: "disable protects the chain from a message handler that crashes or never returns. From then on,\n" +
			"every leader rejects transactions that contain a message of these types, and postpones scheduled\n" +
			"messages of these types. The setting survives restarts, and lasts until you run `message enable`\n" +
			"or the chain switches to another application version. The chain's built-in messages cannot be\n" +
			"disabled.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return setDisabled(&admin, cmd, adminapi.DisableRequest{Disable: types})
		},
	}
	admin.Add(cmd, p)
	return cmd
}

func newMessageEnableCmd(p *cmdutil.Program) *cobra.Command {
	var admin cmdutil.AdminFlags
	cmd := &cobra.Command{
		Use: "enable TYPE...", Short: "Re-enable disabled message types",
		Args: cmdutil.WithUsage(cobra.MinimumNArgs(1)),
		Long: "enable undoes `message disable`. A scheduled message that was postponed runs at the time given in\n" +
			"its timer.postponed event.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return setDisabled(&admin, cmd, adminapi.DisableRequest{Enable: types})
		},
	}
	admin.Add(cmd, p)
	return cmd
}

func setDisabled(f *cmdutil.AdminFlags, cmd *cobra.Command, req adminapi.DisableRequest) error {
	d, err := f.Client().Disable(cmd.Context(), req)
	if err != nil {
		return err
	}
	return output.Result(cmd, f.AsJSON, d, "disabled in version %s: %s\n", d.Version,
		cmp.Or(strings.Join(d.Types, ", "), "nothing"))
}
