package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// newProgram returns the command line of a binary with the built-in ledger.
func newProgram(name string, modules []cmdutil.Module) *rootcmd.CLI {
	return rootcmd.New(name, modules, chain.Ledger())
}

// batonProgram returns the command line of this binary, which contains the commands of every module.
func batonProgram() *rootcmd.CLI { return newProgram("baton", cmdutil.Registered()) }

// commandTree returns a new tree of p's built-in commands. The tree is not exported, so we reach it through a temporary
// application command.
func commandTree(t *testing.T, p *rootcmd.CLI) *cobra.Command {
	t.Helper()
	probe := &cobra.Command{Use: "probe", Run: func(*cobra.Command, []string) {}}
	program := *p.Program
	program.AppCommands = func() []*cobra.Command { return []*cobra.Command{probe} }
	clitest.MustSucceed(t, &rootcmd.CLI{Program: &program}, probe.Name())
	root := probe.Root()
	root.RemoveCommand(probe)
	return root
}

func TestEveryCommandHasHelp(t *testing.T) {
	p := batonProgram()
	root := commandTree(t, p)
	var walk func(path []string)
	seen := 0
	walk = func(path []string) {
		seen++
		help := clitest.MustSucceed(t, p, append(path, "--help")...)
		clitest.MustContain(t, help, "Usage:", "baton "+strings.Join(path, " "))
		cmd, _, err := root.Find(path)
		if err != nil {
			t.Fatal(err)
		}
		if cmd.Short == "" {
			t.Errorf("%v has no short help", path)
		}
		for _, sub := range cmd.Commands() {
			walk(append(slices.Clip(path), sub.Name()))
		}
	}
	for _, cmd := range root.Commands() {
		walk([]string{cmd.Name()})
	}
	if seen < 15 {
		t.Errorf("only %d commands", seen)
	}
	clitest.MustContain(t, clitest.MustSucceed(t, p), "Usage:", "init", "status")
}

// All help texts use the name of the application's binary as the command. The service, its paths and the environment
// variables are still called baton.
func TestHelpUsesProgramName(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p := newProgram("my-shop", cmdutil.Registered())
	misnamed := regexp.MustCompile(`[^/]baton [a-z]|/my-shop|my-shop-[a-z]|MY_SHOP`)
	seen := 0
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		seen++
		path := strings.Fields(cmd.CommandPath())[1:]
		code, help, stderr := clitest.Run(t, p, append(path, "--help")...)
		if code != 0 || !strings.Contains(help, "my-shop") || misnamed.MatchString(help) {
			t.Errorf("help of %v: status %d, %s%s", path, code, help, stderr)
		}
		for _, sub := range cmd.Commands() {
			if sub.Name() != "completion" { // cobra's help names files after the binary
				walk(sub)
			}
		}
	}
	walk(commandTree(t, p))
	if seen < 30 {
		t.Errorf("only %d commands", seen)
	}
}

func TestEveryTxCommandHasDryRun(t *testing.T) {
	tx, _, err := commandTree(t, batonProgram()).Find([]string{"tx"})
	if err != nil {
		t.Fatal(err)
	}
	for _, cmd := range tx.Commands() {
		if cmd.Flags().Lookup("dry-run") == nil {
			t.Errorf("tx %s has no --dry-run", cmd.Name())
		}
	}
}

// shopCommands returns an application's own commands.
func shopCommands() []*cobra.Command {
	run := func(*cobra.Command, []string) {}
	return []*cobra.Command{
		{Use: "prices", Run: run},
		{Use: "status", Run: run},
		{Use: "refund", Run: run, GroupID: cmdutil.GroupTroubleshooting},
		{Use: "invoice", Run: run, GroupID: "Accounting"},
	}
}

// Every command belongs to a group. Otherwise cobra would list it under an extra heading.
func TestHelpHasGroups(t *testing.T) {
	const common = "Usage, Getting started, Administration, Troubleshooting, Disaster recovery, Applications, "
	shop := newProgram("shop", cmdutil.Registered())
	shop.AppCommands = shopCommands
	for _, tt := range []struct {
		program  *rootcmd.CLI
		headings string
		groups   map[string]string
	}{
		{batonProgram(), common + "Modules, Flags", map[string]string{
			"demo": cmdutil.GroupGettingStarted, "bridge": cmdutil.GroupModules,
		}},
		{newProgram("bare", nil), common + "Flags", map[string]string{"recover": cmdutil.GroupDisasterRecovery}},
		{shop, common + "Modules, Accounting, Flags", map[string]string{
			"prices": cmdutil.GroupApplications, "status": cmdutil.GroupAdministration,
			"refund": cmdutil.GroupTroubleshooting, "invoice": "Accounting",
		}},
	} {
		help := clitest.MustSucceed(t, tt.program, "--help")
		var headings []string
		sections := map[string]string{}
		for _, m := range regexp.MustCompile(`(?m)^(\w.*):$((?:\n .*)*)`).FindAllStringSubmatch(help, -1) {
			headings = append(headings, m[1])
			sections[m[1]] = m[2]
		}
		if strings.Join(headings, ", ") != tt.headings {
			t.Errorf("want the headings %s in:\n%s", tt.headings, help)
		}
		for name, group := range tt.groups {
			clitest.MustContain(t, sections[group], "\n  "+name+" ")
		}
	}
}

// pflag's own duration flags reject days, so commands must use duration.Flag.
func TestDurationFlagsAcceptDays(t *testing.T) {
	checked := 0
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" {
				return
			}
			checked++
			if err := f.Value.Set("2d"); err != nil || f.Value.String() != "48h0m0s" {
				t.Errorf("%s --%s 2d: got %s, %v", cmd.CommandPath(), f.Name, f.Value, err)
			}
		})
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(commandTree(t, batonProgram()))
	if checked == 0 {
		t.Error("found no duration flags")
	}
}

// Every command in the "Getting started" and "Administration" groups has an example, and every example is a valid
// invocation of its command.
func TestExamples(t *testing.T) {
	for _, p := range []*rootcmd.CLI{batonProgram(), newProgram("shop", nil)} {
		var walk func(cmd *cobra.Command, needed bool)
		walk = func(cmd *cobra.Command, needed bool) {
			needed = needed || cmd.GroupID == cmdutil.GroupGettingStarted || cmd.GroupID == cmdutil.GroupAdministration
			if needed && cmd.Example == "" {
				t.Errorf("%s has no example", cmd.CommandPath())
			}
			for line := range strings.Lines(strings.ReplaceAll(cmd.Example, "\\\n", "")) {
				if !strings.HasPrefix(line, "  "+cmd.CommandPath()) {
					t.Errorf("%s has the example %q", cmd.CommandPath(), line)
				} else if err := parseExample(t, p, line); err != nil {
					t.Errorf("%q: %v", line, err)
				}
			}
			for _, sub := range cmd.Commands() {
				walk(sub, needed && cmd.Name() != "completion") // cobra provides the help for each shell
			}
		}
		walk(commandTree(t, p), false)
	}
}

// parseExample validates the flags and arguments of a shell command line, including its $(...) substitutions.
func parseExample(t *testing.T, p *rootcmd.CLI, line string) error {
	t.Helper()
	account := strings.Repeat("c3", 32) // stands for the output of a substitution
	inner := regexp.MustCompile(`\$\((.*?)\)`)
	for _, m := range inner.FindAllStringSubmatch(line, -1) {
		if err := parseExample(t, p, m[1]); err != nil {
			return err
		}
	}
	line, _, _ = strings.Cut(inner.ReplaceAllString(line, account), " >")
	root := commandTree(t, p) // use a new root, because parsed flags keep their values
	cmd, args, err := root.Find(strings.Fields(line)[1:])
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	if args = cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return errors.New("unknown command")
	}
	return errors.Join(cmd.ValidateArgs(args), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}
