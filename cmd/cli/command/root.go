package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/cmd/internal/terminal"
	"github.com/baton-ha/baton/node/chain"
)

// version is set by the linker: -X github.com/baton-ha/baton/cmd/cli/command.version=...
var version string

// Main runs the command line of this process and exits. name is the name of the program. versions are the code versions
// of its application, newest first. The program has only these modules; cli.Main has the usual ones.
func Main(name string, modules []Module, versions ...chain.App) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process immediately
	code := New(name, modules, versions...).Execute(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// Execute runs one command line and returns its exit status. ctx ends when the process receives a signal to stop.
func (p *Program) Execute(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if err := p.validate(); err != nil {
		fmt.Fprintln(stderr, oneLine(err)) //nolint:errcheck // nothing can be done about it
		return 1
	}
	root := newRoot(p)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	completeHelp(root)
	return p.printError(stderr, root.ExecuteContext(ctx))
}

// printError prints the error of a command, unless the command has done that, and returns the exit status.
func (p *Program) printError(stderr io.Writer, err error) int {
	if status, ok := errors.AsType[exitError](err); ok || err == nil {
		return int(status)
	}
	_, _ = fmt.Fprintln(stderr, terminal.ErrorPrefix()+p.Name+": "+oneLine(err))
	return 1
}

func newRoot(p *Program) *cobra.Command {
	root := &cobra.Command{
		Use:   "baton",
		Short: "A replicated chain that only the elected leader signs",
		Long: "baton runs a node of a replicated chain, creates new clusters and manages running ones. Only the\n" +
			"leader proposes and signs blocks. When it fails, another node becomes leader.",
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },

		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return p.useDefaultConfig(cmd) },
	}
	docs := flagset.Group("docs", "Write the documentation for packages of baton", newDocsManCmd(p))
	docs.Hidden = true
	root.AddCommand(docs)
	addTo(root, GroupGettingStarted, newInitCmd(p), newRunCmd(p), newBootstrapCmd(p), newTxCmd(p), newAccountCmd(p),
		newVersionCmd(p),
		flagset.Group("key", "Create, encrypt and replace keys", newKeyNewCmd(p), newKeyShowCmd(p), newKeyGossipCmd(),
			newKeyEncryptCmd(p), newKeyDecryptCmd(p), newKeyRotateCmd(p), newKeyGrantCmd(p), newKeyExportCmd(p),
			newKeyBackupCmd()),
	)
	addTo(root, GroupAdministration, newStatusCmd(p), newHistoryCmd(p), newCheckCmd(p), newPauseCmd(p), newResumeCmd(p),
		newReloadCmd(p), newBackupCmd(p),
		flagset.Group("config", "Check, read and change a config file", newConfigCheckCmd(p), newConfigGetCmd(p),
			newConfigSetCmd(p)),
		flagset.Group("token", "Create tokens for the API", newTokenIssueCmd()),
		flagset.Group("block", "Show, verify, export and import blocks", newBlockShowCmd(p), newBlockVerifyCmd(p),
			newBlockExportCmd(p), newBlockImportCmd(p)),
		flagset.Group("leader", "Show or transfer leadership", newLeaderShowCmd(p), newLeaderTransferCmd(p)),
		flagset.Group("member", "List or change the members of the cluster", newMemberListCmd(p), newMemberLayoutCmd(p),
			newMemberAddCmd(p), newMemberReplaceCmd(p), newMemberMoveCmd(p), newMemberRekeyCmd(p),
			newMemberRemoveCmd(p), newMemberPromoteCmd(p), newMemberLeaveCmd(p)),
	)
	addTo(root, GroupTroubleshooting, newDoctorCmd(p), newReinitCmd(p),
		flagset.Group("message", "Keep faulty messages of the application out", newMessageDisableCmd(p),
			newMessageEnableCmd(p)),
		flagset.Group("debug", "Debug a running node", newDebugPprofCmd(p)),
	)
	addTo(root, GroupDisasterRecovery, newRecoverCmd(p), newRestoreCmd(p))
	addTo(root, GroupApplications, newUpgradeCmd(p),
		flagset.Group("client", "Write clients of the application", newClientTypeScriptCmd(p)),
		flagset.Group("proof", "Verify proofs of the state", newProofVerifyCmd(p)),
	)
	for _, m := range modulesWith[Commands](p) {
		addTo(root, GroupModules, m.Commands(p)...)
	}
	useName(root, p.Name)
	if app, ok := p.Apps[0].(Commander); ok {
		addTo(root, GroupApplications, app.Commands()...)
	}
	return root
}

// useName replaces the name baton in all help texts by the name of the program.
func useName(cmd *cobra.Command, name string) {
	for _, text := range []*string{&cmd.Use, &cmd.Short, &cmd.Long, &cmd.Example} {
		*text = strings.ReplaceAll(*text, "baton", name)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Usage = strings.ReplaceAll(f.Usage, "baton", name) })
	for _, sub := range cmd.Commands() {
		useName(sub, name)
	}
}

// codeVersion returns the version that the linker set, or else the version of the main module.
func codeVersion(linked string) string {
	if linked != "" {
		return linked
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "dev"
}

func newVersionCmd(p *Program) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version of this program", Args: cobra.NoArgs,
		Example: "  baton version --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			version := codeVersion(p.version)
			result := map[string]string{
				"version": version, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH,
			}
			return output.Result(cmd, asJSON, result, "%s %s (%s %s/%s)\n", p.Program, version, runtime.Version(),
				runtime.GOOS, runtime.GOARCH)
		},
	}
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// hasDefault is the annotation of the flags of addConfig. A command of the application may have another flag --config.
const hasDefault = "default-config"

// addConfig adds the flag --config. The file is "" only if another flag selects the node or the chain.
func addConfig(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "config", "", "the node's config `FILE` (default /etc/baton/config.json)")
	cobra.CheckErr(cmd.Flags().SetAnnotation("config", hasDefault, []string{}))
}

// useDefaultConfig sets --config to the file of the packaged service, unless a flag selects the node or the chain.
func (p *Program) useDefaultConfig(cmd *cobra.Command) error {
	flags := cmd.Flags()
	if f := flags.Lookup("config"); f == nil || f.Annotations[hasDefault] == nil {
		return nil
	}
	selectors := slices.DeleteFunc([]string{"config", "api", "data-dir", "genesis", "processor-key"},
		func(name string) bool { return flags.Lookup(name) == nil })
	if slices.ContainsFunc(selectors, flags.Changed) {
		return nil
	}
	if _, err := os.Stat(p.ConfigFile()); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s does not exist: run this on a machine with the files of a node, or use --%s",
			p.ConfigFile(), strings.Join(selectors, " or --"))
	}
	return flags.Set("config", p.ConfigFile())
}

// addPassphrase adds the flag for the source of a passphrase. The passphrase itself is no flag, because other users
// could see it in the list of processes.
func addPassphrase(cmd *cobra.Command, p *Program, from *string) {
	cmd.Flags().StringVar(from, "passphrase-from", "",
		"source of the passphrase: file:PATH, env:NAME or credential:NAME (default: $"+p.EnvName("keys.passphrase")+
			", or that of the node whose key it is)")
}

// oneLine returns err's text on one line. It separates the parts of joined errors by semicolons.
func oneLine(err error) string {
	var parts []string
	for line := range strings.Lines(err.Error()) {
		if line = strings.Join(strings.Fields(line), " "); line != "" {
			parts = append(parts, line)
		}
	}
	return terminal.Printable(strings.Join(parts, "; "))
}
