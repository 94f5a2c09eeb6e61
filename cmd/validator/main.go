// Command baton-validator signs for a CometBFT validator that runs on three or five machines. README.md describes it.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/internal/logqueue"
	"github.com/baton-ha/baton/cmd/validator/signstate"
)

// version is set by the linker.
var version = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	logs := logqueue.New(os.Stderr)
	root := command()
	root.SetErr(logs)
	status := 0
	if err := root.ExecuteContext(ctx); err != nil {
		_, _ = fmt.Fprintln(logs, "baton-validator:", strings.ReplaceAll(err.Error(), "\n", "; "))
		status = 1
	}
	stop()
	logs.Close()
	os.Exit(status)
}

func command() *cobra.Command {
	root := &cobra.Command{
		Use: "baton-validator", Short: "one CometBFT validator on several machines, which never signs twice",
		Version:      version,
		SilenceUsage: true, SilenceErrors: true, Args: cobra.NoArgs,
	}
	path := root.PersistentFlags().StringP("config", "c", "/etc/baton-validator/config.json",
		"config file of this machine")
	load := func() (*config, error) { return loadConfig(*path) }
	root.AddCommand(initCommand(), runCommand(load), statusCommand(load), importCommand(load), exportCommand(load),
		transferCommand(load))
	return root
}

func runCommand(load func() (*config, error)) *cobra.Command {
	return &cobra.Command{
		Use: "run", Short: "sign for the CometBFT nodes of this machine", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := load()
			if err != nil {
				return err
			}
			out := zerolog.ConsoleWriter{
				Out: cmd.ErrOrStderr(), NoColor: true, TimeFormat: time.RFC3339,
				TimeLocation: time.UTC,
			}
			log := zerolog.New(out).With().Timestamp().Logger()
			logs, ok := out.Out.(*logqueue.Queue)
			if !ok {
				return run(cmd.Context(), cfg, log)
			}
			logs.ReportTo(log)
			return run(cmd.Context(), cfg, log, logs.Metric("baton_validator_log_lines_lost_total",
				"Log lines that were dropped because the reader of the log was too slow or had ended."))
		},
	}
}

func statusCommand(load func() (*config, error)) *cobra.Command {
	asJSON := false
	cmd := &cobra.Command{
		Use: "status", Short: "show the machines, and the last signature of each chain", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := load()
			if err != nil {
				return err
			}
			var s statusAnswer
			if err := ask(cmd.Context(), cfg, "status", nil, &s); err != nil {
				return err
			}
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(s)
			}
			return s.print(cmd.OutOrStdout())
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func importCommand(load func() (*config, error)) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import --state priv_validator_state.json",
		Short: "begin to sign a chain, above the last place that was signed elsewhere",
		Long: "Stop the node that has signed until now, and make sure that it cannot start again. Then import\n" +
			"its priv_validator_state.json on one of the machines. Nothing is signed at or below the place in\n" +
			"the file. A file that is more than 1,000 blocks from the height of the node is refused.",
	}
	return stateCommand(load, cmd, "priv_validator_state.json of the node that has signed until now",
		func(ctx context.Context, cfg *config, chain chainConfig, file string) (string, error) {
			last, err := readState(file, chain)
			if err != nil {
				return "", err
			}
			var got signstate.Place
			err = ask(ctx, cfg, "import", importRequest{Chain: chain.ID, Last: last}, &got)
			return fmt.Sprintf("%s is signed here from now on, above height/round/step %v", chain.ID, got), err
		})
}

func exportCommand(load func() (*config, error)) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export --state priv_validator_state.json",
		Short: "end the signing of a chain, and write the state for its next signer",
		Long: "After this command no machine of the cluster signs the chain, until the next import. The file is\n" +
			"the priv_validator_state.json with which another signer can go on. The command can be repeated.\n" +
			"That signer also needs the validator's key before it starts.",
	}
	return stateCommand(load, cmd, "file to write",
		func(ctx context.Context, cfg *config, chain chainConfig, file string) (string, error) {
			var last signstate.Place
			if err := ask(ctx, cfg, "export", exportRequest{Chain: chain.ID}, &last); err != nil {
				return "", err
			}
			if have, err := readState(file, chain); err == nil && have.Compare(last) > 0 {
				return "", fmt.Errorf("nothing is signed here any more, but %s has the later place %v: keep that file",
					file, have)
			}
			if err := writeState(file, last); err != nil {
				return "",
					fmt.Errorf("nothing is signed any more, but the state was not written; repeat the command: %w", err)
			}
			return fmt.Sprintf("%s is not signed here any more; the last signature was at height/round/step %v\n"+
				"The next signer needs two files before it starts: %s and %s.\n"+
				"Without the key CometBFT makes a new one, and resets the state to height 0.",
				chain.ID, last, file, chain.Key), nil
		})
}

// stateCommand completes a command that is for one chain and a priv_validator_state.json. do returns the text to print.
func stateCommand(
	load func() (*config, error), cmd *cobra.Command, usage string,
	do func(ctx context.Context, cfg *config, chain chainConfig, file string) (string, error),
) *cobra.Command {
	file := cmd.Flags().String("state", "", usage)
	cobra.CheckErr(cmd.MarkFlagRequired("state"))
	id := cmd.Flags().String("chain-id", "", "the chain, if the config has more than one")
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := load()
		if err != nil {
			return err
		}
		chain, err := cfg.chosen(*id)
		if err != nil {
			return err
		}
		line, err := do(cmd.Context(), cfg, chain, *file)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), line)
		return err
	}
	return cmd
}

func transferCommand(load func() (*config, error)) *cobra.Command {
	to := ""
	cmd := &cobra.Command{
		Use: "transfer", Short: "let another machine lead, for example before work on this one", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := load()
			if err != nil {
				return err
			}
			var leader string
			if err := ask(cmd.Context(), cfg, "transfer", transferRequest{To: to}, &leader); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s leads\n", leader)
			return err
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "id of the machine that shall lead; the default is the best one")
	return cmd
}

// print writes the status for people.
func (s *statusAnswer) print(to io.Writer) error {
	var b strings.Builder
	for _, m := range s.Machines {
		notes := ""
		if m.ID == s.Leader {
			notes += ", leads"
		}
		if m.ID == s.ID {
			notes += ", this machine"
		}
		if !m.Voter {
			notes += ", does not vote yet"
		}
		if !m.Alive {
			notes += ", does not answer"
		}
		fmt.Fprintf(&b, "machine %s%s\n", m.ID, notes)
	}
	if s.Leader == "" {
		b.WriteString(
			"no machine leads, so nothing is signed: less than a majority is running, " +
				"or they cannot reach each other\n")
	}
	for _, c := range s.Chains {
		state := "last signed " + c.Last
		switch {
		case !c.Open:
			state = "not imported, nothing is signed"
		case c.OtherKey:
			state += ", but not here, because this machine has another key than the others"
		}
		node := "its node is connected"
		if !c.Connected {
			node = "no node at " + c.Node
		}
		fmt.Fprintf(&b, "chain %s: %s, %s\n", c.ID, state, node)
	}
	_, err := io.WriteString(to, b.String())
	return err
}
