package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

// newTxKeyCmds returns the `tx` subcommands that manage an account's keys, and `tx cosign`.
func newTxKeyCmds(p *cmdutil.Program) []*cobra.Command {
	return []*cobra.Command{
		newTxKeyCmd(p, chain.AddKey, "add-key", "Add a key to the account",
			"The account keeps its id, nonce and balances. To sign with the new key, pass --key and --account."),
		newTxKeyCmd(p, chain.RemoveKey, "remove-key", "Remove a key from the account",
			"The remaining keys must sign, which proves that they work. The last key cannot be removed."),
		newTxKeyCmd(p, chain.SetThreshold, "set-threshold", "Set how many keys of the account must sign",
			"To sign with more keys, use --cosigner, or --save and `baton tx cosign` if they are on other machines."),
		newTxCosignCmd(p),
	}
}

func newTxKeyCmd(p *cmdutil.Program, typ, name, short, long string) *cobra.Command {
	var (
		tx    = TxFlags{repeatable: true}
		key   string
		force bool
	)
	m := chain.KeyMessage{Type: typ}
	cmd := &cobra.Command{
		Use: name + " --api URL[,URL..] --key FILE", Short: short, Args: cobra.NoArgs,
		Long: fmt.Sprintf("%s sends a message of type %s.\n%s\n%s", name, typ, long, repeatableTxHelp),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if typ != chain.SetThreshold {
				if m.PublicKey, err = chain.ParseAccount(p.ResolveAccount(key)); err != nil {
					return fmt.Errorf("--public-key: %w", err)
				}
			}
			if cmd.Flags().Changed("threshold") && m.Threshold < 1 {
				return fmt.Errorf("--threshold is %d: want at least 1", m.Threshold)
			}
			if !force && tx.Save == "" {
				if err := tx.checkRemainingKeys(cmd, &m); err != nil {
					return err
				}
			}
			text, err := json.Marshal(m)
			if err != nil {
				return err
			}
			return tx.send(cmd, text)
		},
	}
	tx.Add(cmd, p)
	cmd.Flags().IntVar(&m.Threshold, "threshold", 0, "how many keys must sign from now on (default: unchanged)")
	cmd.Flags().BoolVar(&force, "force", false,
		"proceed even if the keys signing now could no longer control the account")
	required, use := "threshold", " --threshold N"
	example := "--threshold 2 --cosigner second.json"
	if typ != chain.SetThreshold {
		example = "--public-key $PUBLIC_KEY"
		required, use = "public-key", " --public-key PUBKEYHEX [--threshold N]"
		cmd.Flags().StringVar(&key, required, "", "public key, 64 hex digits (required)")
	}
	cmd.Use += use
	cmd.Example = "  baton tx " + name + " --api http://127.0.0.1:7002 --key me.json " + example
	cobra.CheckErr(cmd.MarkFlagRequired(required))
	return cmd
}

// checkRemainingKeys guards against locking the user out. It rejects a key change unless enough of the keys that remain
// afterwards are signing it, which proves that the user can still use them.
func (f *TxFlags) checkRemainingKeys(cmd *cobra.Command, m *chain.KeyMessage) error {
	keys, err := f.loadKeys()
	if err != nil {
		return f.reportUnsettled(cmd, err)
	}
	remaining := map[chain.PublicKey]bool{} // a key that is given twice signs only once
	for _, key := range keys.Keys {
		public, err := client.AccountOf(key)
		if err != nil {
			return err
		}
		if m.Type != chain.RemoveKey || chain.PublicKey(public) != m.PublicKey {
			remaining[chain.PublicKey(public)] = true
		}
	}
	if needed := cmp.Or(m.Threshold, len(keys.Keys)); len(remaining) < needed {
		return fmt.Errorf("this change could lock you out: the account would require %d keys, but only %d of its "+
			"keys signed; add the others with --cosigner",
			needed, len(remaining))
	}
	return nil
}

// loadKeys loads the signing keys given by --key and --cosigner. The account is --account, or by default the account of
// --key.
func (f *TxFlags) loadKeys() (keys client.AccountKeys, err error) {
	for _, file := range append([]string{f.Key}, f.cosigners...) {
		key, err := f.API.Program.LoadAccountKey(f.API.Program.ResolveKey(file))
		if missing, ok := errors.AsType[*os.PathError](err); ok && missing.Path == file && os.IsNotExist(missing) {
			return keys, f.API.Program.MissingKeyError(file)
		}
		if err != nil {
			return keys, err
		}
		keys.Keys = append(keys.Keys, key)
	}
	if f.account == "" {
		keys.Account, err = client.AccountOf(keys.Keys[0])
		return keys, err
	}
	account, err := chain.ParseAccount(f.API.Program.ResolveAccount(f.account))
	if err != nil {
		return keys, fmt.Errorf("--account: %.80q: %w", f.account, err)
	}
	keys.Account = account[:]
	return keys, nil
}

// errNotSent ends a command early after it has printed its result, for example with --save or --dry-run. It does not
// indicate a failure.
var errNotSent = errors.New("the transaction was not sent")

// saveTx writes tx to file in the format of an API request body. On success it returns errNotSent.
func (f *TxFlags) saveTx(cmd *cobra.Command, file string, tx *block.Tx) error {
	if err := cmdutil.WriteJSONFile(file, api.NewTxRequest(tx)); err != nil {
		return err
	}
	if err := output.Result(cmd, f.AsJSON, map[string]any{"outcome": "saved", "hash": tx.Hash()},
		"not sent: %s contains transaction %s\n", file, tx.Hash()); err != nil {
		return err
	}
	output.Remark(cmd, "use `tx cosign` to add a signature, with --api to send it\n")
	return errNotSent
}

// printDryRun prints the events and balance changes that tx would cause. On success it returns errNotSent.
func (f *TxFlags) printDryRun(ctx context.Context, cmd *cobra.Command, c *client.Client, tx *block.Tx) error {
	result, err := c.DryRun(ctx, tx)
	if err != nil {
		return err
	}
	var text strings.Builder
	fmt.Fprintf(&text, "not sent: transaction %s would succeed in block %d\n", result.Hash, result.Height)
	text.WriteString(formatEvents(result.Events))
	for _, b := range result.Balances {
		fmt.Fprintf(&text, "balance  %s %s: %s -> %s\n", b.Account, b.Asset, b.Before, b.After)
	}
	if err := output.Result(cmd, f.AsJSON, result, "%s", text.String()); err != nil {
		return err
	}
	return errNotSent
}

// IgnoreNotSent returns nil if err only signals that [TxFlags.Submit] stopped early, for example because of --save or
// --dry-run. It returns any other error unchanged.
func IgnoreNotSent(err error) error {
	if errors.Is(err, errNotSent) {
		return nil
	}
	return err
}
