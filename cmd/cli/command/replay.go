package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

func newReplayCmd(p *Program) *cobra.Command {
	var (
		api                APIFlags
		dir, apps, genesis string
	)
	cmd := &cobra.Command{
		Use:   "replay TX [--config FILE | --api URL,..] [--genesis FILE] [--dir DIR] [--app EXPR]",
		Short: "Write a Go test that executes a transaction of the chain again", Args: cobra.ExactArgs(1),
		Long: "replay fetches the block of a final transaction, and the part of the state that it has read, with\n" +
			"proofs. It writes them to DIR/testdata, and a Go test to DIR that executes the transaction with\n" +
			"your code. The test needs no node, so it can run in a debugger.\n\n" +
			"DIR is the directory of the program's main function: the test takes the versions of the application\n" +
			"from the call of cli.Main. For any other package, --app has them, as in --app 'New()'.\n\n" +
			"The node executes the blocks since a stored state, so ask one that does not lead. The setting\n" +
			"state.keep decides how old the transaction may be.",
		RunE: func(cmd *cobra.Command, args []string) error {
			tx, err := block.ParseHash(args[0])
			if err != nil {
				return fmt.Errorf("TX is the hash of a transaction: %w", err)
			}
			pkg, err := readTestPackage(dir, apps)
			if err != nil {
				return err
			}
			trust, err := p.openTrust(genesis, api.config, "")
			if err != nil {
				return err
			}
			r, err := api.replay(cmd.Context(), tx, trust)
			if err != nil {
				return err
			}
			name := tx.String()[:8]
			if err := writeReplay(dir, name, pkg, r); err != nil {
				return err
			}
			return output.Text(cmd,
				"wrote %s and %s\n%sdebug it in that directory: dlv test -- -test.run TestReplay_%s\n",
				filepath.Join(dir, replayTestFile(name)), filepath.Join(dir, replayDataFile(name)),
				p.replayNotes(r, trust), name)
		},
	}
	api.Add(cmd, p, true, time.Minute)
	cmd.Flags().StringVar(&dir, "dir", ".", "directory of the Go package that gets the test")
	cmd.Flags().StringVar(&apps, "app", "",
		"Go expressions for the versions of the application (default: those in the call of cli.Main)")
	cmd.Flags().StringVar(&genesis, "genesis", "",
		"genesis.json of the chain, to verify the block's signature (default: the config's)")
	return cmd
}

// replay fetches a replay, and verifies it as far as the trusted values allow.
func (f *APIFlags) replay(ctx context.Context, tx block.Hash, t trust) (*api.Replay, error) {
	f.chain = client.Chain{ID: t.chainID, Genesis: t.genesis}
	if t.signers != nil {
		f.signers = *t.signers
	}
	ctx, c, done, err := f.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	return c.Replay(ctx, tx)
}

// replayNotes returns lines about what could not be verified.
func (p *Program) replayNotes(r *api.Replay, t trust) (notes string) {
	if t.signers == nil {
		notes = "note: the signature of the block is not verified: use --genesis\n"
	}
	var effects []string
	replay, err := client.OpenReplay(r, p.Modules, p.Apps...)
	if err == nil {
		effects, err = replay.Execute()
	}
	if err != nil {
		return notes + "note: this program cannot execute the transaction: " + oneLine(err) + "\n"
	}
	if !slices.Equal(effects, r.Effects) {
		return notes + "note: the transaction has other effects in this program than on the node\n"
	}
	return notes
}

func replayTestFile(name string) string { return "replay_" + name + "_test.go" }
func replayDataFile(name string) string { return "testdata/replay_" + name + ".json" }

// writeReplay writes the test and its data. It replaces no test, because somebody may have changed it.
func writeReplay(dir, name string, pkg *testPackage, r *api.Replay) error {
	source, err := pkg.replayTest(name, r)
	if err != nil {
		return err
	}
	data, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	test := filepath.Join(dir, replayTestFile(name))
	if old, err := os.ReadFile(test); err == nil && !bytes.Equal(old, source) {
		return fmt.Errorf("%s exists with another content: remove it first", test)
	}
	if err := os.MkdirAll(filepath.Join(dir, "testdata"), 0o755); err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(dir, replayDataFile(name)), append(data, '\n'), 0o644),
		os.WriteFile(test, source, 0o644))
}
