package command

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
)

func newMessageDisableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "disable TYPE...", Short: "Reject the messages of some types", Args: cobra.MinimumNArgs(1),
		Long: "disable is for a handler that crashes or never returns. From now on each leader rejects the\n" +
			"transactions with a message of these types, and postpones such scheduled messages. That outlives\n" +
			"restarts, and ends with `message enable` or when the chain switches to another version. The\n" +
			"messages of the chain itself cannot be disabled.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, api.DisableRequest{Disable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func newMessageEnableCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "enable TYPE...", Short: "Accept disabled messages again", Args: cobra.MinimumNArgs(1),
		Long: "enable undoes `message disable`. A postponed message runs at the time in its event due.postponed.",
		RunE: func(cmd *cobra.Command, types []string) error {
			return admin.setDisabled(cmd, api.DisableRequest{Enable: types})
		},
	}
	admin.add(cmd, p)
	return cmd
}

func (f *adminFlags) setDisabled(cmd *cobra.Command, req api.DisableRequest) error {
	var d api.Disabled
	if err := f.Call(cmd.Context(), http.MethodPost, "/disabled", req, &d); err != nil {
		return err
	}
	return output.Result(cmd, f.asJSON, d, "disabled in version %s: %s\n", d.Version,
		cmp.Or(strings.Join(d.Types, ", "), "nothing"))
}
