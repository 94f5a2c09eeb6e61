package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cometbft/cometbft/libs/tempfile"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// exporter implements the export command and holds its flags.
type exporter struct {
	chainID string
	out     string
	file    string
	format  string
}

func exportCommand() *cobra.Command {
	var e exporter
	cmd := &cobra.Command{
		Use:   "export (--out DIR | --state FILE)",
		Short: "Stop signing for a chain and write the files that its next signer needs",
		Long: "Export makes all machines in the cluster stop signing for the chain, until the next import.\n" +
			"With --out, it writes the last signed state and the validator key to a directory. Install all of\n" +
			"these files in the next signer before you start it.\n\n" +
			"You can repeat the command. However, it does not query the chain, so it cannot tell whether\n" +
			"another signer has run since the first export.",
		Args: cobra.NoArgs,
		RunE: withConfig(e.run),
	}
	f := cmd.Flags()
	f.StringVar(&e.chainID, "chain-id", "", "ID of the chain to export (required if several chains are configured)")
	f.StringVar(&e.out, "out", "", "directory to write the state and the validator key to")
	f.StringVar(&e.file, "state", "", "file to write the state to, without the validator key")
	f.StringVar(&e.format, "for", string(formatCometBFT), "format of the next signer's state files: cometbft, "+
		"horcrux or tmkms")
	cmd.MarkFlagsOneRequired("out", "state")
	cmd.MarkFlagsMutuallyExclusive("out", "state")
	return cmd
}

func (e *exporter) run(cmd *cobra.Command, cfg *config) error {
	chain, err := cfg.selectChain(e.chainID)
	if err != nil && e.chainID != "" {
		chain = chainConfig{ID: e.chainID} // no longer in the config, so export it without the key
	} else if err != nil {
		return err
	}
	format := stateFormat(e.format)
	states, err := e.prepare(format, chain)
	if err != nil {
		return err
	}
	exported, others, err := closeChain(cmd, cfg, chain)
	if err != nil {
		return err
	}
	for _, path := range states {
		if err := writeState(path, format, chain, exported.LatestHRS()); err != nil {
			return fmt.Errorf("the cluster has stopped signing, but writing the state file failed: %w", err)
		}
	}
	// Write the key last. Given a key but no state file, tmkms and horcrux would start signing from height 0.
	key, err := e.writeKey(chain, exported.Key)
	if err != nil {
		return fmt.Errorf("the cluster has stopped signing, but writing the key file failed: %w", err)
	}
	rest := "The signers still hold the key. If the move is permanent, stop them or restart them without it."
	if len(others) > 0 {
		rest = fmt.Sprintf("warning: the cluster still signs for %s with the same key. Export every chain that the "+
			"next signer might ever run.", strings.Join(others, ", "))
	}
	err = printLine(cmd, "stopped signing for %s; the next signer will resume above height/round/step %v\n"+
		"state: %s\nkey: %s", chain.ID, exported.LatestHRS(), strings.Join(states, ", "), key)
	output.Remark(cmd, "%s\n%s\n", format.installAdvice(), rest)
	return err
}

// prepare validates the flags and returns the paths of the state files to write. It runs before the chain is closed,
// so that a mistake on the command line does not stop the validator from signing.
func (e *exporter) prepare(format stateFormat, chain chainConfig) ([]string, error) {
	names := format.fileNames(chain.ID)
	switch {
	case names == nil:
		return nil, fmt.Errorf("invalid --for value %q: must be cometbft, horcrux or tmkms", format)
	case e.out == "" && len(names) > 1:
		return nil, fmt.Errorf("%s needs %d state files: use --out instead of --state", format, len(names))
	case e.out == "" && e.file == "":
		return nil, errors.New("specify an output directory with --out")
	case e.out == "":
		_, err := os.Stat(filepath.Dir(e.file))
		return []string{e.file}, errors.Join(err, checkReplaceable(e.file, chain))
	}
	for i, name := range names {
		names[i] = filepath.Join(e.out, name)
		if err := checkReplaceable(names[i], chain); err != nil {
			return nil, err
		}
	}
	path := filepath.Join(e.out, validatorKeyFile)
	if have, err := loadKey(path); !errors.Is(err, fs.ErrNotExist) && chain.key != nil &&
		(err != nil || !have.Equals(chain.key)) {
		return nil, fmt.Errorf("%s already exists and is not this validator's key: choose another directory", path)
	}
	return names, os.MkdirAll(e.out, 0o700)
}

// checkReplaceable returns an error unless an export may overwrite path: the file must be missing, empty, or a state
// file for this chain.
func checkReplaceable(path string, chain chainConfig) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", path)
	case info.Size() == 0:
		return nil
	}
	if _, _, err := readState(path, chain); err != nil {
		return fmt.Errorf("refusing to overwrite a file that is not a state file for this chain: %w", err)
	}
	return nil
}

// closeChain makes the cluster stop signing for a chain. It returns the chain's final state, and the IDs of any other
// chains that the cluster still signs with the same key.
func closeChain(
	cmd *cobra.Command, cfg *config, chain chainConfig,
) (after signstate.Chain, others []string, err error) {
	ctx := cmd.Context()
	response, err := callRegister(ctx, cfg, nil)
	if err != nil {
		return after, nil, err
	}
	before, _ := signstate.Find(response.State, chain.ID)
	if response, err = callRegister(ctx, cfg, signstate.ExportRequest(response.State, chain.ID)); err != nil {
		return after, nil, err
	}
	state, _ := signstate.Parse(response.State) // callRegister has already validated the state
	after, found := state.Find(chain.ID)
	if !found {
		return after, nil, fmt.Errorf("the cluster has no state for chain %q (never imported, or lost) and is not "+
			"signing for that chain; any import in progress has been canceled", chain.ID)
	}
	if after.Foreign.Compare(after.LatestHRS()) > 0 {
		return after, nil, fmt.Errorf("no files were written: the cluster has stopped signing, and its state is "+
			"stale (last signed %v, but another signer has voted at %v); use the other signer's state file",
			after.LatestHRS(), after.Foreign)
	}
	for _, c := range state.Chains {
		if c.IsOpen() && c.Key == after.Key {
			others = append(others, c.ID)
		}
	}
	if !before.IsOpen() {
		output.Remark(cmd, "warning: the chain was already exported or closed. If another signer has run since "+
			"then, do not overwrite that signer's newer state with this export\n")
	}
	return after, others, nil
}

// writeKey writes the validator key to the --out directory and returns its path for the command's output. If there is
// no such directory, or the config lacks the key, it returns an explanation instead.
func (e *exporter) writeKey(chain chainConfig, signedWith signstate.Key) (string, error) {
	switch {
	case chain.key == nil || keyID(chain.key) != signedWith:
		return fmt.Sprintf("MISSING, because the key is not in the config; the key's address starts with %v",
			signedWith), nil
	case e.out == "":
		return "MISSING, because --state does not write the key; copy " + chain.Key, nil
	}
	data, err := encodeKey(chain.key)
	if err != nil {
		return "", err
	}
	path := filepath.Join(e.out, validatorKeyFile)
	return path, tempfile.WriteFileAtomic(path, data, 0o600)
}

func forgetCommand() *cobra.Command {
	id := ""
	cmd := &cobra.Command{
		Use:   "forget --chain-id ID",
		Short: "Remove an exported chain from the cluster's state",
		Long: fmt.Sprintf("Forget a chain that has ended, or a testnet that restarts under the same ID.\n"+
			"Export the chain first. The cluster can store %d chains, including exported chains.\n\n"+
			"The last signed height/round/step is discarded, so a later import can sign those heights again.\n"+
			"Anyone who holds an earlier vote can then prove a double sign. Never use this command to revive\n"+
			"a validator that has signed above the height of a live chain.", signstate.MaxChains),
		Args: cobra.NoArgs,
		RunE: withConfig(func(cmd *cobra.Command, cfg *config) error {
			response, err := callRegister(cmd.Context(), cfg, nil)
			if err != nil {
				return err
			}
			chain, found := signstate.Find(response.State, id)
			if !found {
				return printLine(cmd, "nothing was changed: the cluster has no state for chain %q", id)
			}
			if _, err := callRegister(cmd.Context(), cfg, signstate.ForgetRequest(response.State, id)); err != nil {
				return err
			}
			signed := signstate.MaxHRS(chain.LastSigned(), chain.Foreign)
			if signed == (signstate.HRS{}) {
				return printLine(cmd, "forgot chain %s; the cluster had signed nothing since importing "+
					"height/round/step %v", id, chain.LatestHRS())
			}
			err = printLine(cmd, "forgot chain %s; the last signed height/round/step was %v", id, signed)
			output.Remark(cmd, "warning: someone may hold those votes. Signing at or below height %d under this "+
				"chain ID again can get the validator slashed\n", signed.Height)
			return err
		}),
	}
	cmd.Flags().StringVar(&id, "chain-id", "", "ID of the chain to forget")
	cobra.CheckErr(cmd.MarkFlagRequired("chain-id"))
	return cmd
}
