package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

// idempotencyKeyFlag is a [pflag.Value] that accepts only valid keys. In particular, an unset shell variable must not
// silently turn a keyed payment into a payment without a key.
type idempotencyKeyFlag string

// Set implements [pflag.Value].
func (k *idempotencyKeyFlag) Set(text string) error {
	*k = idempotencyKeyFlag(text)
	return statemachine.CheckIdempotencyKey(cmp.Or(trimInvisible(text), text))
}

// String implements [pflag.Value].
func (k *idempotencyKeyFlag) String() string { return string(*k) }

// Type implements [pflag.Value].
func (*idempotencyKeyFlag) Type() string { return "string" }

// trimInvisible removes surrounding white space, and the byte-order mark that precedes the first key of a file.
func trimInvisible(key string) string { return strings.TrimSpace(strings.TrimPrefix(key, "\ufeff")) }

// errBlankKey is returned for an idempotency key that consists of white space, such as an empty line of a CRLF file.
var errBlankKey = errors.New("--idempotency-key contains only white space: specify your ID for this order")

// trimKey removes the white space around the idempotency key, so that an order list pays nothing twice after it has
// been saved with other line endings. It keeps the exact key if that has a record, which an earlier release or a client
// library may have created.
func (f *TxFlags) trimKey(ctx context.Context, c *client.Client, keys client.AccountKeys) error {
	exact := string(f.idempotencyKey)
	trimmed := trimInvisible(exact)
	if trimmed == exact {
		return nil
	}
	if statemachine.CheckIdempotencyKey(exact) == nil {
		record, err := c.KeyRecord(ctx, keys.Account, exact)
		if err != nil {
			return fmt.Errorf("idempotency key %q has invisible characters, so a node must look it up first: %w", exact,
				err)
		}
		if record != nil {
			return nil
		}
	}
	if trimmed == "" {
		return errBlankKey
	}
	f.idempotencyKey = idempotencyKeyFlag(trimmed)
	return nil
}

func newTxCancelKeyCmd(p *cmdutil.Program) *cobra.Command {
	var tx TxFlags
	cmd := &cobra.Command{
		Use:   "cancel-key --api URL[,URL..] --key FILE --idempotency-key KEY",
		Short: "Cancel an idempotency key, so that it can never pay", Args: cobra.NoArgs,
		Long: "cancel-key ensures that the account never executes a transaction with the idempotency key. This is\n" +
			"permanent, and costs the application's fee. The exit status is 0 if the key is canceled, now or\n" +
			"earlier, and 1 if a transaction has already been executed with it. After status 3, repeat the command.",
		Example: "  baton tx cancel-key --api http://127.0.0.1:7002 --key me.json --idempotency-key order-17",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if tx.maxHeight != 0 {
				return errors.New("--max-height does not apply to a cancellation")
			}
			if !tx.settlesKey(cmd) {
				return tx.send(cmd, json.RawMessage(`{"type":"`+chain.Noop+`"}`))
			}
			return tx.cancelKey(cmd)
		},
	}
	tx.Add(cmd, p)
	cmd.Flags().Lookup("idempotency-key").Usage = "the idempotency key to cancel (required)"
	cobra.CheckErr(errors.Join(cmd.MarkFlagRequired("idempotency-key"), cmd.Flags().MarkHidden("max-height")))
	return cmd
}

// settlesKey reports whether the command keeps signing until its idempotency key is settled. With --nonce, --save or
// --dry-run it signs a single transaction, and the key is only a field of that transaction.
func (f *TxFlags) settlesKey(cmd *cobra.Command) bool {
	return f.idempotencyKey != "" && !cmd.Flags().Changed("nonce") && f.Save == "" && !f.dryRun
}

// keyOutcome is the JSON output of a command that settles an idempotency key.
type keyOutcome struct {
	Outcome string `json:"outcome"` // final, canceled, conflict or unknown
	*client.KeyRecord
	BlockHash block.Hash       `json:"block_hash,omitzero"`
	Events    api.TxEvents     `json:"events,omitempty"`
	Error     *api.ErrorDetail `json:"error,omitempty"`
}

// sendOnce executes message under the idempotency key. It returns an error unless the message was executed, now or
// earlier. With --json, it prints every other outcome.
func (f *TxFlags) sendOnce(cmd *cobra.Command, message json.RawMessage) (client.KeyRecord, error) {
	s, err := f.settleKey(cmd, func(ctx context.Context, sender *client.Sender, key string) (client.Settlement, error) {
		return sender.WithMaxHeight(block.Height(f.maxHeight)).SendOnce(ctx, key, message)
	})
	out := keyOutcome{Outcome: "canceled", KeyRecord: &s.KeyRecord}
	switch {
	case errors.Is(err, client.ErrKeyConflict):
		out.Outcome = "conflict"
	case err != nil, !s.Canceled:
		return s.KeyRecord, err
	case s.Reason != nil:
		out.Error = new(errorDetail(s.Reason))
		err = fmt.Errorf("%w; idempotency key %q is now canceled", s.Reason, f.idempotencyKey)
	default:
		err = fmt.Errorf("idempotency key %q was canceled by transaction %s in block %d", f.idempotencyKey, s.Hash,
			s.Height)
	}
	return s.KeyRecord, f.printFailure(cmd, out, err)
}

// cancelKey cancels the idempotency key, and prints the outcome. It returns an error unless the key is canceled.
func (f *TxFlags) cancelKey(cmd *cobra.Command) error {
	s, err := f.settleKey(cmd, func(ctx context.Context, sender *client.Sender, key string) (client.Settlement, error) {
		return sender.Cancel(ctx, key)
	})
	switch {
	case err != nil:
		return err
	case s.Canceled:
		return f.printRecord(cmd, s.KeyRecord, client.Receipt{})
	}
	return f.printFailure(cmd, keyOutcome{Outcome: "final", KeyRecord: &s.KeyRecord}, fmt.Errorf(
		"too late to cancel idempotency key %q: transaction %s was executed in block %d", f.idempotencyKey, s.Hash,
		s.Height))
}

// settleKey runs call with a sender for the command's account, and reports an unknown outcome.
func (f *TxFlags) settleKey(
	cmd *cobra.Command, call func(ctx context.Context, sender *client.Sender, key string) (client.Settlement, error),
) (client.Settlement, error) {
	keys, err := f.prepare()
	if err != nil {
		return client.Settlement{}, f.reportUnsettled(cmd, err)
	}
	ctx, c, done, err := f.API.Open(cmd.Context())
	if err != nil {
		return client.Settlement{}, f.reportUnsettled(cmd, err)
	}
	defer done()
	if err := f.trimKey(ctx, c, keys); err != nil {
		return client.Settlement{}, f.reportUnsettled(cmd, err)
	}
	s, err := call(ctx, c.NewSender(keys), string(f.idempotencyKey))
	if unknown, ok := errors.AsType[*client.UnknownOutcomeError](err); ok {
		err = f.reportUnsettled(cmd, unknown.Reason)
	}
	return s, err
}

// reportUnsettled reports an error that depends on the nodes or on local files as an unknown outcome, if the command
// settles a key. Even if this run has sent nothing, an earlier run may have used the key. For other commands it returns
// err unchanged.
func (f *TxFlags) reportUnsettled(cmd *cobra.Command, err error) error {
	if !f.settlesKey(cmd) || errors.Is(err, errBlankKey) {
		return err
	}
	out := keyOutcome{Outcome: "unknown", Error: new(errorDetail(err))}
	if f.ConflictCode != "" && out.Error.AppCode == f.ConflictCode {
		out.Outcome = "conflict"
		return f.printFailure(cmd, out, err)
	}
	if !errors.Is(err, client.ErrMalformed) { // ErrMalformed contains its own advice
		err = fmt.Errorf("%w; the outcome of idempotency key %q is unknown: fix the cause if it persists, and "+
			"repeat the command with the same key", err, f.idempotencyKey)
	}
	return f.printFailure(cmd, out, cmdutil.UnknownOutcomeError{Err: err})
}

// eventsTimeout limits how long a command delays a known outcome in order to print the transaction's events.
const eventsTimeout = 5 * time.Second

// tryFetchReceipt returns the receipt of a final transaction, because a key's record contains neither the block hash
// nor the events. A failure only causes a warning and an empty receipt, because the transaction has succeeded even if
// its receipt is pruned or the nodes are unreachable.
func (f *TxFlags) tryFetchReceipt(cmd *cobra.Command, hash block.Hash) client.Receipt {
	ctx, cancel := context.WithTimeout(cmd.Context(), eventsTimeout)
	defer cancel()
	receipt, err := f.fetchReceipt(ctx, hash)
	if err != nil {
		f.API.Program.Warn(cmd,
			[]string{"the transaction is final, but its events are unavailable: " + cmdutil.OneLine(err)})
	}
	return receipt
}

func (f *TxFlags) fetchReceipt(ctx context.Context, hash block.Hash) (client.Receipt, error) {
	ctx, c, done, err := f.API.Open(ctx)
	if err != nil {
		return client.Receipt{}, err
	}
	defer done()
	return c.Receipt(ctx, hash)
}

// printRecord prints the record of a key that has the requested outcome, and what receipt adds to it.
func (f *TxFlags) printRecord(cmd *cobra.Command, record client.KeyRecord, receipt client.Receipt) error {
	out := keyOutcome{Outcome: "final", KeyRecord: &record, Events: receipt.Events}
	if record.Canceled {
		out.Outcome = "canceled"
	}
	var blockHash string
	if receipt.Height == record.Height {
		out.BlockHash, blockHash = receipt.BlockHash, fmt.Sprintf(" (%s)", receipt.BlockHash)
	}
	if err := output.Result(cmd, f.AsJSON, out, "%s: transaction %s has index %d in block %d%s\n%s",
		out.Outcome, record.Hash, record.Index, record.Height, blockHash, formatEvents(receipt.Events)); err != nil {
		err = fmt.Errorf("print the record of transaction %s: %w", record.Hash, err)
		return cmdutil.UnknownOutcomeError{Err: err}
	}
	return nil
}

// sendOnceForReceipt is like [TxFlags.sendOnce], but returns the transaction's receipt. If the nodes have pruned the
// receipt, the result contains only the transaction's hash and position.
func (f *TxFlags) sendOnceForReceipt(cmd *cobra.Command, message json.RawMessage) (client.Receipt, error) {
	record, err := f.sendOnce(cmd, message)
	if err != nil {
		return client.Receipt{}, err
	}
	receipt, err := f.fetchReceipt(cmd.Context(), record.Hash)
	switch {
	case client.IsCode(err, api.CodeNotFound):
		return client.Receipt{Hash: record.Hash, Height: record.Height, Index: record.Index}, nil
	case err != nil:
		err = f.reportUnsettled(cmd, err)
	}
	return receipt, err
}

// AccountAndKey returns the sending account and the idempotency key, which is empty if the command has none.
func (f *TxFlags) AccountAndKey() (chain.PublicKey, string, error) {
	keys, err := f.prepare()
	if err != nil {
		return chain.PublicKey{}, "", err
	}
	account, err := client.AccountOf(keys)
	if err != nil {
		return chain.PublicKey{}, "", err
	}
	return chain.PublicKey(account), string(f.idempotencyKey), nil
}
