package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"unicode/utf16"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/cmd/internal/terminal"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
)

// version is set by the linker: -X github.com/baton-ha/baton/cmd/cli.version=...
var version string

// Main runs the command line of this process and exits. name is the name of the program. versions are the code versions
// of its application, newest first.
func Main(name string, versions ...chain.App) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process immediately
	p := &program{Program: config.Program(name), version: version, apps: versions}
	code := p.execute(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// execute runs one command line and returns its exit status. ctx ends when the process receives a signal to stop.
func (p *program) execute(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if err := p.validate(); err != nil {
		fmt.Fprintln(stderr, oneLine(err)) //nolint:errcheck // nothing can be done about it
		return 1
	}
	root := newRoot(p)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	return p.printError(stderr, root.ExecuteContext(ctx))
}

// printError prints the error of a command, unless the command has done that, and returns the exit status.
func (p *program) printError(stderr io.Writer, err error) int {
	if status, ok := errors.AsType[exitError](err); ok || err == nil {
		return int(status)
	}
	fmt.Fprintln(stderr, string(p.Program)+": "+oneLine(err)) //nolint:errcheck // nothing can be done about it
	return 1
}

func newRoot(p *program) *cobra.Command {
	root := &cobra.Command{
		Use:   "baton",
		Short: "A replicated chain that only the elected leader signs",
		Long: "baton runs a node of a replicated chain, creates new clusters and manages running ones. Only the\n" +
			"leader proposes and signs blocks. When it fails, another node becomes leader.",
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	docs := group("docs", "Write the documentation for packages of baton", newDocsManCmd(p), newDocsConfigCmd(p))
	docs.Hidden = true
	root.AddCommand(
		newInitCmd(p), newRunCmd(p), newDemoCmd(p), docs, newStatusCmd(p), newReloadCmd(p),
		newVersionCmd(p), newHistoryCmd(p), newCheckCmd(p), newPauseCmd(p), newResumeCmd(p), newDoctorCmd(p),
		newBootstrapCmd(p), newReinitCmd(p), newReplayCmd(p),
		group("config", "Check config files", newConfigCheckCmd(p)),
		group("key", "Create, encrypt and replace keys", newKeyNewCmd(p), newKeyShowCmd(p), newKeyGossipCmd(),
			newKeyEncryptCmd(p), newKeyDecryptCmd(p), newKeyRotateCmd(p), newKeyGrantCmd(p), newKeyExportCmd(p)),
		group("debug", "Debug a running node", newDebugPprofCmd(p)),
		newTxCmd(p), newAccountCmd(p), group("client", "Write clients of the application", newClientTypeScriptCmd(p)),
		group("block", "Show, verify, export and import blocks", newBlockShowCmd(p), newBlockVerifyCmd(p),
			newBlockExportCmd(p), newBlockImportCmd(p)),
		group("proof", "Verify proofs of the state", newProofVerifyCmd(p)),
		group("leader", "Show or transfer leadership", newLeaderShowCmd(p), newLeaderTransferCmd(p)),
		newRecoverCmd(p), newUpgradeCmd(p), newBridgeCmd(p), newDevchainCmd(),
		group("member", "List or change the members of the cluster", newMemberListCmd(p), newMemberLayoutCmd(p),
			newMemberAddCmd(p), newMemberReplaceCmd(p), newMemberMoveCmd(p), newMemberRekeyCmd(p),
			newMemberRemoveCmd(p), newMemberPromoteCmd(p), newMemberLeaveCmd(p)),
	)
	useName(root, string(p.Program))
	if app, ok := p.apps[0].(Commander); ok {
		for _, own := range app.Commands() {
			for _, cmd := range root.Commands() {
				if cmd.Name() == own.Name() {
					root.RemoveCommand(cmd)
				}
			}
			root.AddCommand(own)
		}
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

// group returns a command that only has subcommands. Without a valid subcommand it returns an error.
func group(use, short string, subs ...*cobra.Command) *cobra.Command {
	names := make([]string, len(subs))
	for i, sub := range subs {
		names[i] = sub.Name()
	}
	g := &cobra.Command{
		Use: use, Short: short,
		RunE: func(cmd *cobra.Command, args []string) error {
			what := "no command"
			if len(args) > 0 {
				what = fmt.Sprintf("unknown command %q", args[0])
			}
			return fmt.Errorf("%s after %s: want one of %s", what, cmd.CommandPath(), strings.Join(names, ", "))
		},
	}
	g.AddCommand(subs...)
	return g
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

func newVersionCmd(p *program) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version of this program", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			version := codeVersion(p.version)
			result := map[string]string{
				"version": version, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH,
			}
			return printResult(cmd, asJSON, result, "%s %s (%s %s/%s)\n", p.Program, version, runtime.Version(),
				runtime.GOOS, runtime.GOARCH)
		},
	}
	addJSON(cmd, &asJSON)
	return cmd
}

// addJSON adds the flag --json, which every command that prints data has.
func addJSON(cmd *cobra.Command, asJSON *bool) {
	cmd.Flags().BoolVar(asJSON, "json", false, "print JSON")
}

func addConfig(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "config", "", "the node's config.json")
}

func requireConfig(cmd *cobra.Command, file *string) {
	addConfig(cmd, file)
	cobra.CheckErr(cmd.MarkFlagRequired("config"))
}

func addKey(cmd *cobra.Command, file *string) { requireString(cmd, file, "key", "key file (required)") }

// requireString adds a text flag without which the command does not run.
func requireString(cmd *cobra.Command, value *string, name, usage string) {
	cmd.Flags().StringVar(value, name, "", usage)
	cobra.CheckErr(cmd.MarkFlagRequired(name))
}

// addPassphrase adds the flag for the source of a passphrase. The passphrase itself is no flag, because other users
// could see it in the list of processes.
func addPassphrase(cmd *cobra.Command, p *program, from *string) {
	cmd.Flags().StringVar(from, "passphrase-from", "",
		"source of the passphrase: file:PATH, env:NAME or credential:NAME (default: $"+p.EnvName("keys.passphrase")+")")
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

// printResult prints the result of a command: with --json the value, otherwise the text of format.
func printResult(cmd *cobra.Command, asJSON bool, value any, format string, args ...any) error {
	if asJSON {
		return printJSON(cmd, value)
	}
	return printf(cmd, format, args...)
}

// printJSON prints v as one indented JSON value, without HTML escapes. It escapes the characters that control a
// terminal.
func printJSON(cmd *cobra.Command, v any) error {
	var text, escaped strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(v); err != nil {
		return err
	}
	for _, r := range text.String() {
		if terminal.IsPrintable(r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) { // such a character can only be inside a string
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	_, err := io.WriteString(cmd.OutOrStdout(), escaped.String())
	return err
}

// printf prints to stdout. It replaces the characters that control a terminal, since much of the text is from nodes.
func printf(cmd *cobra.Command, format string, args ...any) error {
	_, err := io.WriteString(cmd.OutOrStdout(), terminal.Printable(fmt.Sprintf(format, args...)))
	return err
}
