package command

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/adminapi"
	"github.com/baton-ha/baton/node/internal/cli/flagset"
	"github.com/baton-ha/baton/node/internal/cli/output"
)

func newMessageDisableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "disable TYPE...", Short: "Reject all messages of the given types",
		Args: flagset.WithUsage(cobra.MinimumNArgs(1)),
		Long: "disable protects the chain from a message handler that crashes or never returns. From then on,\n" +
			"every leader rejects transactions that contain a message of these types, and postpones scheduled\n" +
			"messages of these types. The setting survives restarts, and lasts until you run `message enable`\n" +
			"or the chain switches to another application version. The chain's built-in messages cannot be\n" +
			"disabled.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, adminapi.DisableRequest{Disable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func newMessageEnableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "enable TYPE...", Short: "Re-enable disabled message types",
		Args: flagset.WithUsage(cobra.MinimumNArgs(1)),
		Long: "enable undoes `message disable`. A scheduled message that was postponed runs at the time given in\n" +
			"its timer.postponed event.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, adminapi.DisableRequest{Enable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func (f *adminFlags) setDisabled(cmd *cobra.Command, req adminapi.DisableRequest) error {
	var d adminapi.Disabled
	if err := f.Call(cmd.Context(), http.MethodPost, "/disabled", req, &d); err != nil {
		return err
	}
	return output.Result(cmd, f.asJSON, d, "disabled in version %s: %s\n", d.Version,
		cmp.Or(strings.Join(d.Types, ", "), "nothing"))
}
