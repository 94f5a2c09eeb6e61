package rootcmd

import (
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// version is set by the linker: -X github.com/baton-ha/baton/node/cli/rootcmd.version=...
var version string

// release returns the version that the linker set, or else the version of the main module.
func release() string {
	if version != "" {
		return version
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "dev"
}

func newVersionCmd(p *cmdutil.Program) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version of this binary", Args: cobra.NoArgs,
		Example: "  baton version --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			result := map[string]string{
				"version": p.Release, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH,
			}
			return output.Result(cmd, asJSON, result, "%s %s (%s %s/%s)\n", p.Program, p.Release, runtime.Version(),
				runtime.GOOS, runtime.GOARCH)
		},
	}
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}
