package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/internal/terminal"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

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
	own := *p // the flag --versions changes it
	root := newRoot(&own)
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

		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if len(p.renamed) > 0 {
				p.Apps = chain.Renamed(p.Apps[0], p.renamed)
			}
			return p.useDefaultConfig(cmd)
		},
	}
	root.PersistentFlags().StringSliceVar(&p.renamed, "versions", nil,
		"for demonstrations: have the application under these versions, the newest first")
	cobra.CheckErr(root.PersistentFlags().MarkHidden("versions"))
	docs := flagset.Group("docs", "Write the documentation for packages of baton", newDocsManCmd(p))
	docs.Hidden = true
	root.AddCommand(docs)
	addTo(root, GroupGettingStarted, newInitCmd(p), newRunCmd(p), newBootstrapCmd(p), newTxCmd(p), newAccountCmd(p),
		newVersionCmd(p),
		flagset.Group("key", "Create, encrypt and replace keys", newKeyNewCmd(p), newKeyShowCmd(p), newKeyGossipCmd(),
			newKeyEncryptCmd(p), newKeyDecryptCmd(p), newKeyRotateCmd(p), newKeyGrantCmd(p), newKeyExportCmd(p),
			newKeyBackupCmd(p)),
	)
	addTo(root, GroupAdministration, newStatusCmd(p), newHistoryCmd(p), newCheckCmd(p), newPauseCmd(p), newResumeCmd(p),
		newReloadCmd(p), newBackupCmd(p),
		flagset.Group("config", "Check, read and change a config file", newConfigCheckCmd(p), newConfigGetCmd(p),
			newConfigSetCmd(p)),
		flagset.Group("token", "Create tokens for the API", newTokenIssueCmd()),
		flagset.Group("block", "Show, verify, export and import blocks", newBlockShowCmd(p), newBlockVerifyCmd(p),
			newBlockExportCmd(p), newBlockImportCmd(p)),
		flagset.Group("leader", "Show or transfer leadership", newLeaderShowCmd(p), newLeaderTransferCmd(p)),
		flagset.Group("member", "List or change the members of the cluster", newMemberListCmd(p),
			newMemberAddCmd(p), newMemberReplaceCmd(p), newMemberMoveCmd(p),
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

// oneLine returns the text of an error on one line, without the characters that control a terminal.
func oneLine(err error) string { return terminal.Printable(admin.OneLine(err)) }

// exitError is the exit status of a command that has already printed its error or its result.
type exitError int

func (e exitError) Error() string { return fmt.Sprintf("the node ended with status %d", int(e)) }

// exitWith returns the result of a command that has printed a verdict.
func exitWith(level api.Level) error {
	if level == api.LevelOK {
		return nil
	}
	return exitError(level.ExitStatus())
}
