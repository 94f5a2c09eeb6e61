// Package demo is the module that adds the `demo` command, which `make run` runs. Package internal/scenario implements
// the demo itself.
//
// Including the module also enables the hidden --versions flag, with which `demo --upgrade` runs the application under
// other version names.
//
// To add the module to a binary, import it in the main package. This import path is stable:
//
//	import _ "github.com/baton-ha/baton/node/modules/demo"
//
// The names in this package are not part of baton's stable API, and may change in any release.
package demo

import (
	"fmt"
	"os"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/modules/demo/internal/scenario"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func init() { cmdutil.Register(module{}) }

// module is the demo module.
type module struct{}

var _ cmdutil.Commands = module{}

// Name implements [cmdutil.Module].
func (module) Name() string { return "demo" }

// Commands implements [cmdutil.Commands].
func (module) Commands(p *cmdutil.Program) []*cobra.Command { return []*cobra.Command{newDemoCmd(p)} }

func newDemoCmd(p *cmdutil.Program) *cobra.Command {
	opts := scenario.DefaultOptions(p.Program, p.Apps[0])
	var (
		app    string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "demo", Short: "Kill the leader of a local cluster and verify that nothing is lost", Args: cobra.NoArgs,
		Long: "demo starts a cluster of several processes on loopback and sends payments between many accounts\n" +
			"through all nodes. Meanwhile it kills the leader with SIGKILL and restarts it, every second time\n" +
			"with an empty data directory, which the node fills by fast sync. At the end it fetches all\n" +
			"blocks of all nodes and compares blocks, signatures, balances and the clients' receipts. The\n" +
			"exit status is 0 if no acknowledged transaction was lost or duplicated and the chain did not fork.\n\n" +
			"With --upgrade, no node is killed. Instead, the nodes are restarted one at a time with a binary\n" +
			"that also contains the next version of the application. The chain then switches to that version\n" +
			"while the payments continue.",
		GroupID: cmdutil.GroupGettingStarted,
		Example: "  baton demo\n  baton demo --nodes 5 --kills 10 --duration 1m --keep",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if opts.Binary, err = os.Executable(); err != nil {
				return fmt.Errorf("locate the executable: %w", err)
			}
			if opts.Section, err = cmdutil.ReadAppSection(app); err != nil {
				return err
			}
			if opts.Upgrades > 0 && !cmd.Flags().Changed("kills") {
				opts.Kills = 0
			}
			screen := &scenario.Screen{}
			if !asJSON {
				screen.Out = cmd.OutOrStdout()
				screen.Terminal = cmd.OutOrStdout() == os.Stdout && isatty.IsTerminal(os.Stdout.Fd())
				screen.Color = screen.Terminal && os.Getenv("NO_COLOR") == ""
			}
			report, err := scenario.Run(cmd.Context(), opts, screen)
			if report != nil && asJSON {
				if printed := output.JSON(cmd, report); err == nil {
					err = printed
				}
			}
			if err != nil {
				return fmt.Errorf("demo: %w", err)
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.IntVar(&opts.Nodes, "nodes", opts.Nodes, "number of nodes, 3 or 5")
	f.IntVar(&opts.Kills, "kills", opts.Kills, "number of times that the leader is killed")
	f.Var(duration.Flag(&opts.Duration, opts.Duration), "duration", "minimum duration of the payments")
	f.IntVar(&opts.Clients, "clients", opts.Clients, "number of accounts, each with one payment at a time")
	f.IntVar(&opts.BasePort, "base-port", 0, "first port (default: free ports)")
	f.StringVar(&opts.Dir, "dir", "",
		"directory for the files, which must be empty or new and is kept (default: a temporary one)")
	cmdutil.AddAppFlag(cmd, &app)
	f.BoolVar(&opts.Keep, "keep", false, "keep the temporary directory")
	f.IntVar(&opts.Upgrades, "upgrade", 0,
		"show a switch to a new version of the application; --upgrade=3 shows three, one after the other")
	f.Lookup("upgrade").NoOptDefVal = "1"
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}
