package clientcmd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

// TxHelp is the help paragraph shared by all commands that send a transaction.
const TxHelp = "\nTo pay exactly once, pass --idempotency-key, and repeat the same command after a crash or exit\n" +
	"status 3. The status is 0 if the message was executed, now or earlier, and 1 if the key is canceled or\n" +
	"was used for another message. Invalid flags also cause status 1, so close an order only on the\n" +
	"\"outcome\" that --json prints. A rejection cancels the key permanently, unless it is retryable or the\n" +
	"message is malformed. With --nonce, --save or --dry-run, the flag only adds the key to the\n" +
	"transaction.\n\nWithout --idempotency-key:\n" + unkeyedTxHelp

// unkeyedTxHelp describes a command that sends a transaction without an idempotency key.
const unkeyedTxHelp = "" +
	"The transaction executes at most once, even if a node fails or other commands use the same account.\n" +
	"The exit status is 0 if it is final, 1 if it was rejected or not sent, and 3 if its outcome is unknown.\n" +
	"After status 3 or a crash, repeat the command with the last --nonce and --salt that it printed to\n" +
	"stderr. Repeating it without them can pay twice."

// txFailure is the JSON output for a transaction without a receipt.
type txFailure struct {
	Outcome string          `json:"outcome"` // rejected, not_sent or unknown
	Hash    block.Hash      `json:"hash,omitzero"`
	Nonce   *uint64         `json:"nonce,omitempty"`
	Salt    string          `json:"salt,omitempty"`
	Error   api.ErrorDetail `json:"error"`

	mayBeResend bool // an earlier run may have sent the same transaction
}

// send signs a transaction containing message, resends it until it is final, and prints the receipt. With an
// idempotency key, it prints the key's record and the transaction's events instead.
func (f *TxFlags) send(cmd *cobra.Command, message json.RawMessage) error {
	if f.settlesKey(cmd) {
		record, err := f.sendOnce(cmd, message)
		if err != nil {
			return err
		}
		return f.printRecord(cmd, record, f.fetchEvents(cmd, record.Hash))
	}
	receipt, err := f.Submit(cmd, message)
	if err != nil {
		return IgnoreNotSent(err)
	}
	return f.printReceipt(cmd, receipt)
}

func (f *TxFlags) printReceipt(cmd *cobra.Command, receipt client.Receipt) error {
	result := struct {
		Outcome string `json:"outcome"`
		client.Receipt
	}{"final", receipt}
	if err := output.Result(cmd, f.AsJSON, result, "final: transaction %s has index %d in block %d (%s)\n%s",
		receipt.Hash, receipt.Index, receipt.Height, receipt.BlockHash, formatEvents(receipt.Events)); err != nil {
		err = fmt.Errorf("print the receipt of final transaction %s: %w", receipt.Hash, err)
		return cmdutil.UnknownOutcomeError{Err: err}
	}
	return nil
}

// formatEvents returns one line for each event, even if a faulty node has put a newline into an event's type.
// [output.Text] replaces the other control characters.
func formatEvents(events api.TxEvents) string {
	var text strings.Builder
	for _, e := range events.List() {
		fmt.Fprintf(&text, "event    %s %s\n", strings.ReplaceAll(e.Type, "\n", "?"), e.Fields)
	}
	return text.String()
}

// Submit signs a transaction containing message, and resends it until it is final. With --json, it prints every outcome
// except a receipt. With --save or --dry-run it does not send the transaction, and returns an error that
// [IgnoreNotSent] recognizes. It does the same if an earlier run has executed the message under the same idempotency
// key, and the receipt has since been pruned.
func (f *TxFlags) Submit(cmd *cobra.Command, message json.RawMessage) (receipt client.Receipt, err error) {
	if f.settlesKey(cmd) {
		return f.sendOnceForReceipt(cmd, message)
	}
	keys, err := f.prepare(cmd)
	if err != nil {
		return receipt, err
	}
	ctx, c, done, err := f.API.Open(cmd.Context())
	if err != nil {
		return receipt, err
	}
	defer done()

	var last txFailure
	announce := func(hash block.Hash, nonce uint64, salt string) {
		last.Hash, last.Nonce, last.Salt = hash, &nonce, salt
		output.Remark(cmd, "sending: if the outcome is unknown, resend with %s (only the last flags printed count)\n",
			last.resendFlags())
	}
	draft := client.Draft{
		Nonce: f.nonce, Salt: f.salt, MaxHeight: block.Height(f.maxHeight), Messages: []json.RawMessage{message},
		IdempotencyKey: string(f.idempotencyKey),
	}
	explicitNonce := cmd.Flags().Changed("nonce")
	if explicitNonce {
		last = txFailure{Nonce: &f.nonce, Salt: f.salt, mayBeResend: !f.dryRun && f.Save == ""}
	} else if !f.dryRun && f.Save == "" {
		receipt, err = c.NewSender(keys).WithMaxHeight(draft.MaxHeight).WithObserver(announce).Send(ctx, message)
		return receipt, f.reportFailure(cmd, last, err)
	}
	tx, err := signDraft(ctx, c, draft, keys, explicitNonce)
	switch {
	case err != nil:
	case f.dryRun:
		err = f.printDryRun(ctx, cmd, c, tx)
	case f.Save != "":
		err = f.saveTx(cmd, f.Save, tx)
	default:
		announce(tx.Hash(), f.nonce, f.salt)
		receipt, err = c.Submit(ctx, tx)
	}
	return receipt, f.reportFailure(cmd, last, err)
}

// prepare validates the flags, selects the chain for f.API, and returns the keys to sign with.
func (f *TxFlags) prepare(cmd *cobra.Command) (keys client.AccountKeys, err error) {
	if f.salt != "" && !cmd.Flags().Changed("nonce") {
		return keys, errors.New("--salt requires --nonce: with a new nonce, this would be a new transaction")
	}
	if keys, err = f.loadKeys(); err != nil {
		return keys, err
	}
	f.API.Chain, err = f.chainIdentity()
	return keys, err
}

// signDraft signs d for c's chain. Unless explicitNonce is set, it uses the account's next nonce and a random salt.
func signDraft(
	ctx context.Context, c *client.Client, d client.Draft, keys client.AccountKeys, explicitNonce bool,
) (tx *block.Tx, err error) {
	if d.Chain, err = c.Chain(ctx); err != nil {
		return nil, fmt.Errorf("read the chain id: %w", err)
	}
	if !explicitNonce {
		account, err := c.Account(ctx, keys.Account)
		if err != nil {
			return nil, fmt.Errorf("read the account's nonce: %w", err)
		}
		d.Nonce, d.Salt = account.Nonce, rand.Text()
	}
	return d.Sign(keys)
}

// resendFlags returns the flags with which the same command produces the same transaction again.
func (t txFailure) resendFlags() string {
	switch {
	case t.Nonce == nil: // tx cosign
		return "the same file"
	case t.Salt == "":
		return fmt.Sprintf("--nonce %d", *t.Nonce)
	default:
		return fmt.Sprintf("--nonce %d --salt %s", *t.Nonce, shellquote.Word(t.Salt))
	}
}

// reportFailure classifies the error from sending tx, prints the outcome if --json is set, and returns the error with
// advice on how to retry safely. It returns nil and errNotSent unchanged.
func (f *TxFlags) reportFailure(cmd *cobra.Command, tx txFailure, err error) error {
	if IgnoreNotSent(err) == nil {
		return err
	}
	reason := err
	if unknown, ok := errors.AsType[*client.UnknownOutcomeError](err); ok {
		reason = unknown.Reason
	}
	tx.Error = errorDetail(reason)
	rejected := errors.Is(err, client.ErrRejected) || slices.Contains([]api.Code{
		api.CodeRejected, api.CodeMalformed, api.CodeBadNonce, api.CodeBadSignature, api.CodeWrongChain,
		api.CodeTooLarge, api.CodeKeyUsed,
	}, tx.Error.Code)
	switch {
	case tx.Error.Code == api.CodeReceiptGone:
		tx.Outcome = "unknown"
		err = fmt.Errorf("%w; check the balances to learn whether the transaction executed", err)
		err = cmdutil.UnknownOutcomeError{Err: err}
	case errors.Is(err, client.ErrUnknownOutcome), errors.Is(err, client.ErrEarlierAttempt),
		// A resend that no node has examined says nothing about the first attempt.
		tx.mayBeResend && !rejected:
		tx.Outcome = "unknown"
		err = fmt.Errorf("%w; the transaction may still execute until its nonce is used, even if "+
			"a repeat is rejected: repeat the command with %s to learn the outcome", err, tx.resendFlags())
		err = cmdutil.UnknownOutcomeError{Err: err}
	case tx.Error.Code == api.CodeBadNonce && tx.Nonce != nil && tx.Salt == "":
		tx.Outcome = "rejected"
		err = fmt.Errorf("%w; an earlier run without --nonce may have succeeded: to check, add the --salt that the "+
			"earlier run printed", err)
	case rejected:
		tx.Outcome = "rejected"
	default:
		tx.Outcome = "not_sent"
	}
	return f.printFailure(cmd, tx, err)
}

// printFailure prints outcome if --json is set, and returns err.
func (f *TxFlags) printFailure(cmd *cobra.Command, outcome any, err error) error {
	if f.AsJSON {
		return errors.Join(err, output.JSON(cmd, outcome))
	}
	return err
}

// errorDetail returns the JSON form of the node's response in err, or else just err's message.
func errorDetail(err error) api.ErrorDetail {
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		return refusal.Body().Error
	}
	return api.ErrorDetail{Message: err.Error()}
}
