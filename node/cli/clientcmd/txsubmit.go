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
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

// TxHelp is the help paragraph shared by the commands whose message must not execute twice.
const TxHelp = "\n" +
	"Pass your ID for the order as --idempotency-key, and repeat the same command after a crash or exit\n" +
	"status 3. The status is 0 if the message was executed, now or earlier, and 1 if the key is canceled or\n" +
	"was used for another message. Invalid flags also cause status 1, so close an order only on the\n" +
	"\"outcome\" that --json prints. A rejection cancels the key permanently, unless it is retryable or the\n" +
	"message is malformed. The key is optional for a loopback cluster without a token. It is also optional\n" +
	"with --nonce, --save or --dry-run, where the flag only adds the key to the transaction."

// repeatableTxHelp is the help paragraph of a command whose message is harmless to repeat.
const repeatableTxHelp = "" +
	"The exit status is 0 if the transaction is final, 1 if it was rejected or not sent, and 3 if its\n" +
	"outcome is unknown. Repeating the command does no harm."

// txFailure is the JSON output for a transaction without a receipt.
type txFailure struct {
	Outcome string          `json:"outcome"` // rejected, not_sent or unknown
	Hash    block.Hash      `json:"hash,omitzero"`
	Error   api.ErrorDetail `json:"error"`
}

// send signs a transaction containing message, resends it until it is final, and prints the receipt. With an
// idempotency key, it prints the key's record instead, with the transaction's block hash and events.
func (f *TxFlags) send(cmd *cobra.Command, message json.RawMessage) error {
	if f.settlesKey(cmd) {
		record, err := f.sendOnce(cmd, message)
		if err != nil {
			return err
		}
		return f.printRecord(cmd, record, f.tryFetchReceipt(cmd, record.Hash))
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
	keys, err := f.prepare()
	if err != nil {
		return receipt, err
	}
	ctx, c, done, err := f.API.Open(cmd.Context())
	if err != nil {
		return receipt, err
	}
	defer done()

	explicitNonce, sends := cmd.Flags().Changed("nonce"), !f.dryRun && f.Save == ""
	if sends && !explicitNonce {
		if !f.repeatable && !f.API.IsLocal() {
			return receipt, f.missingKeyError()
		}
		receipt, err = c.NewSender(keys).WithMaxHeight(block.Height(f.maxHeight)).Send(ctx, message)
		return receipt, f.reportFailure(cmd, nil, err)
	}
	f.sameTx = sends
	if err := f.trimKey(ctx, c, keys); err != nil {
		return receipt, f.reportFailure(cmd, nil, err)
	}
	tx, err := signDraft(ctx, c, client.Draft{
		Nonce: f.nonce, MaxHeight: block.Height(f.maxHeight), Messages: []json.RawMessage{message},
		IdempotencyKey: string(f.idempotencyKey),
	}, keys, explicitNonce)
	switch {
	case err != nil:
	case f.dryRun:
		err = f.printDryRun(ctx, cmd, c, tx)
	case f.Save != "":
		err = f.saveTx(cmd, f.Save, tx)
	default:
		receipt, err = c.Submit(ctx, tx)
	}
	return receipt, f.reportFailure(cmd, tx, err)
}

// missingKeyError refuses a command that has no idempotency key. It suggests a random key, because a user who pasted a
// placeholder twice would be told that the second order is paid.
func (f *TxFlags) missingKeyError() error {
	const problem = "nothing was sent, because without an idempotency key a repeat would execute twice: " +
		"add your own ID for this order, or"
	flag := "--idempotency-key " + rand.Text()
	if command, ok := f.API.CommandLine(); ok {
		return fmt.Errorf("%s run `%s %s`", problem, command, flag)
	}
	return fmt.Errorf("%s add `%s`", problem, flag)
}

// prepare selects the chain for f.API, and returns the keys to sign with.
func (f *TxFlags) prepare() (keys client.AccountKeys, err error) {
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

// reportFailure classifies the error from sending tx, which may be nil, prints the outcome if --json is set, and
// returns the error with advice on how to retry safely. It returns nil and errNotSent unchanged.
func (f *TxFlags) reportFailure(cmd *cobra.Command, tx *block.Tx, err error) error {
	if IgnoreNotSent(err) == nil {
		return err
	}
	reason := err
	if unknown, ok := errors.AsType[*client.UnknownOutcomeError](err); ok {
		reason, tx = unknown.Reason, unknown.Tx
	}
	out := txFailure{Outcome: "unknown", Error: errorDetail(reason)}
	if tx != nil {
		out.Hash = tx.Hash()
	}
	rejected := errors.Is(err, client.ErrRejected) || slices.Contains([]api.Code{
		api.CodeRejected, api.CodeMalformed, api.CodeBadNonce, api.CodeBadSignature, api.CodeWrongChain,
		api.CodeTooLarge, api.CodeKeyUsed,
	}, out.Error.Code)
	unknown := errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrEarlierAttempt)
	var advice string
	switch {
	case out.Error.Code == api.CodeReceiptGone:
		advice = "check the balances to learn whether the transaction executed"
	// A resend that no node has examined says nothing about the first attempt.
	case f.sameTx && !f.dryRun && (unknown || !rejected):
		advice = "the transaction may still execute until its nonce is used, even if a repeat is rejected: " +
			"repeat the command to learn the outcome"
	case unknown && f.repeatable:
		advice = "repeat the command"
	case unknown:
		advice = "the transaction may still execute, and only a command with --idempotency-key is safe to repeat"
	case rejected:
		out.Outcome = "rejected"
	default:
		out.Outcome = "not_sent"
	}
	if advice != "" {
		err = cmdutil.UnknownOutcomeError{Err: fmt.Errorf("%w; %s", err, advice)}
	}
	return f.printFailure(cmd, out, err)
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
