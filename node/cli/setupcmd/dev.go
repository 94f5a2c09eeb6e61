package setupcmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clientcmd"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/dev"
)

func newDevCmd(p *cmdutil.Program) *cobra.Command {
	var opts dev.Options
	var app string
	cmd := &cobra.Command{
		Use: "dev [--nodes N] [--dir DIR] [--version VERSION]", Short: "Run a local chain for development",
		Args: cobra.NoArgs,
		Long: "dev starts a chain on 127.0.0.1 with two funded accounts, alice and bob. It prints transactions,\n" +
			"their events and rejections to stdout, and everything else, including the application's own output,\n" +
			"to stderr. Ctrl-C stops the chain and deletes its data. With several nodes, dev also shows the\n" +
			"leader's process ID. Kill that process to watch another node take over; it is restarted\n" +
			"automatically.\n\n" +
			"While dev runs, commands such as tx, query and status need no --api, and accept alice and bob in\n" +
			"place of a key file or an account. They find it through a file in ~/.local/state. If you run\n" +
			"several chains, or the machine has an /etc/baton/config.json, --api is still required.\n\n" +
			"With --dir, the data is kept and the next run continues the chain. You can edit your handlers in\n" +
			"between, but dev refuses to start if the application can no longer read the stored data.\n\n" +
			"To try a migration, start at the old version with --version, create some data, and run the upgrade\n" +
			"command that dev prints.\n\n" +
			"The keys of alice and bob are the same for everybody, so never use them on another chain.",
		Example: "  baton dev\n  baton dev --nodes 3 --dir cluster",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("nodes") && opts.Nodes < 1 {
				return fmt.Errorf("--nodes is %d: want at least 1", opts.Nodes)
			}
			if opts.App, err = cmdutil.ReadAppSection(app); err != nil {
				return err
			}
			opts.Banner = func(c dev.Chain, version string, isNew bool) string {
				return devBanner(p, cmd.Root(), c, version, opts.Dir, isNew)
			}
			return dev.Run(cmd.Context(), &p.Binary, opts, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.Flags().IntVar(&opts.Nodes, "nodes", 0, "number of nodes (default 1)")
	cmd.Flags().StringVar(&opts.Dir, "dir", "", "directory in which to keep the chain (default: a temporary directory)")
	cmd.Flags().IntVar(&opts.BasePort, "base-port", 0,
		fmt.Sprintf("first port; the page and the API are at base-port+2 (default %d)", dev.DefaultBasePort))
	cmd.Flags().StringVar(&opts.Version, "version", "", "application version of a new chain (default: the latest)")
	cmdutil.AddAppFlag(cmd, &app)
	return cmd
}

// devBanner returns the text that `dev` prints when its chain is ready. keptDir is the value of --dir.
func devBanner(p *cmdutil.Program, root *cobra.Command, c dev.Chain, version, keptDir string, isNew bool) string {
	running := dev.RunningChains(p.Name)
	registered := slices.ContainsFunc(running, func(other dev.Chain) bool { return other.Dir == c.Dir })
	api, key, receiver := "", "alice", "bob"
	if !registered || len(running) > 1 || cmdutil.HasInstalledNode() {
		api = " --api " + strings.Join(c.URLs, ",")
	}
	c.Dir = cmp.Or(keptDir, c.Dir)
	if !registered {
		key, receiver = shellquote.Path(c.KeyFile(key)), dev.Account(receiver).String()
	}
	nodes, fate := "1 node", "deleted on exit"
	if len(c.URLs) > 1 {
		nodes = fmt.Sprintf("%d nodes", len(c.URLs))
	}
	if keptDir != "" {
		fate = "kept on exit"
	}

	var b strings.Builder
	fmt.Fprintf(&b, "Running %s (version %s) on %s.\n\n", p.Name, version, nodes)
	fmt.Fprintf(&b, "  Page   %s/\n  API    %s\n  Data   %s (%s)\n", c.URLs[0], strings.Join(c.URLs, ","), c.Dir, fate)
	fmt.Fprintf(&b, "\nAccounts, each funded with %s %s, and their key files:\n\n", dev.Balance, chain.NativeAsset)
	for _, name := range dev.AccountNames() {
		fmt.Fprintf(&b, "  %-6s %s  %s\n", name, dev.Account(name), c.KeyFile(name))
	}
	self := selfCommandLine()
	fmt.Fprintf(&b, "\nTry this in another terminal:\n\n  %s tx %s%s\n  %[1]s query%[3]s\n", self,
		clientcmd.SampleTx(p, root, version, key, receiver), api)
	if i := slices.IndexFunc(p.Apps, func(a chain.App) bool { return a.Version == version }); i > 0 {
		next := p.Apps[i-1].Version
		fmt.Fprintf(&b, "\nTo switch to version %s:\n\n  %s upgrade propose --config %s --to %s\n", next, self,
			shellquote.Path(filepath.Join(c.Dir, "node1", "config.json")), shellquote.Word(next))
	}
	if isNew { // clients remember the genesis hash and their nonces
		b.WriteString("\nThis is a new chain, so restart any clients that are still running.\n")
	}
	b.WriteString("\nPress Ctrl-C to stop.\n\n")
	return b.String()
}

// selfCommandLine returns the shell words with which the user can run this program again.
func selfCommandLine() string {
	// `go run` executes a binary in its temporary directory or in the build cache.
	if regexp.MustCompile(`/go-build\d+/|/[0-9a-f]{64}-d/`).MatchString(os.Args[0]) {
		if info, ok := debug.ReadBuildInfo(); ok && info.Path != "command-line-arguments" {
			rest, inMainTree := strings.CutPrefix(info.Path, info.Main.Path)
			if _, err := os.Stat("go.mod"); err == nil && inMainTree {
				return "go run ." + rest
			}
			return "go run " + info.Path
		}
	}
	return shellquote.Word(os.Args[0])
}
