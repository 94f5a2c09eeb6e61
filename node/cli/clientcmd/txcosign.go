package clientcmd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
)

func newTxCosignCmd(p *cmdutil.Program) *cobra.Command {
	tx := TxFlags{API: cmdutil.APIFlags{Program: p}, sameTx: true}
	var yes bool
	cmd := &cobra.Command{
		Use: "cosign FILE --key FILE [--api URL[,URL..]]", Short: "Add a signature to a saved transaction",
		Args: cmdutil.WithUsage(cobra.ExactArgs(1)),
		Long: "cosign reads a transaction saved with --save, prints each of its fields to stderr, and asks for\n" +
			"confirmation before adding your signature to the file. This works offline. With --api, it sends\n" +
			"the signed transaction instead of updating the file. A dry run does not send your signature, so it\n" +
			"does not ask for confirmation. If the outcome is unknown, the exit status is 3: repeat the command.",
		Example: "  baton tx cosign payment.json --api http://127.0.0.1:7002 --key second.json",
		RunE: func(cmd *cobra.Command, args []string) error {
			var req api.TxRequest
			key, err := p.LoadAccountKey(tx.Key)
			if err := errors.Join(err, cmdutil.ReadJSONFile(args[0], &req)); err != nil {
				return err
			}
			if len(tx.API.URLs) == 0 && tx.dryRun {
				return errors.New("--dry-run requires --api")
			}
			review, err := newPayloadReview(req.Payload)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			own, err := client.AccountOf(key)
			if err != nil {
				return err
			}
			output.Remark(cmd, "%s", &review.fields)
			if !yes && !tx.dryRun && !confirm(cmd, review.confirmPrompt(own)) {
				return errors.New("nothing was signed: answer yes, or use --yes in a script")
			}
			signed, err := client.Cosign(req.Tx(), key)
			if err != nil {
				return err
			}
			if len(tx.API.URLs) == 0 {
				return IgnoreNotSent(tx.saveTx(cmd, args[0], signed))
			}
			ctx, c, done, err := tx.API.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			if tx.dryRun {
				return IgnoreNotSent(tx.reportFailure(cmd, nil, tx.printDryRun(ctx, cmd, c, signed)))
			}
			receipt, err := c.Submit(ctx, signed)
			if err != nil {
				return tx.reportFailure(cmd, signed, err)
			}
			return tx.printReceipt(cmd, receipt)
		},
	}
	cmdutil.AddKeyFlag(cmd, &tx.Key)
	tx.API.AddOptional(cmd, p, time.Minute)
	cmd.Flags().BoolVar(&yes, "yes", false, "sign without asking")
	tx.addDryRun(cmd)
	cmdutil.AddJSONFlag(cmd, &tx.AsJSON)
	return cmd
}

// confirm prints question to stderr, and reports whether the user answers "y" or "yes" on stdin.
func confirm(cmd *cobra.Command, question string) bool {
	output.Remark(cmd, "%s [yes/no] ", question)
	response := make(chan string, 1)
	go func() { // read in a goroutine, because a signal does not interrupt a read from stdin
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		response <- line
	}()
	var line string
	select {
	case line = <-response:
	case <-cmd.Context().Done():
	}
	if !strings.HasSuffix(line, "\n") {
		output.Remark(cmd, "\n")
	}
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line)))
}

// payloadReview renders someone else's transaction payload for a cosigner to read before signing. The payload is
// untrusted, so its author must not be able to control the layout or to print anything but printable ASCII.
type payloadReview struct {
	fields strings.Builder // one line per value, in payload order
	types  map[string]int  // the number of messages of each type

	account, publicKey string // the payload's "account" and "public_key" fields, quoted
}

func newPayloadReview(payload string) (*payloadReview, error) {
	if !json.Valid([]byte(payload)) {
		return nil, errors.New("the transaction payload is not JSON")
	}
	tokens := json.NewDecoder(strings.NewReader(payload))
	tokens.UseNumber()
	r := &payloadReview{types: map[string]int{}}
	return r, r.addValue(tokens, "")
}

// maxPathBytes limits the length of a value's JSON path. Every output line repeats its path, so long paths would let a
// small payload produce huge output.
const maxPathBytes = 1000

var (
	plainName   = regexp.MustCompile(`^\w+$`)
	messageType = regexp.MustCompile(`^\.messages\[\d+\]\.type$`)
)

// addValue renders the next JSON value. It reads tokens instead of decoding into a map, which would hide the first of
// two duplicate fields.
func (r *payloadReview) addValue(tokens *json.Decoder, path string) error {
	if len(path) > maxPathBytes {
		return fmt.Errorf("the payload's field path %.40q... is longer than %d bytes", path, maxPathBytes)
	}
	token, err := tokens.Token()
	if err != nil {
		return err
	}
	var text string
	switch token := token.(type) {
	case json.Delim:
		if tokens.More() {
			return r.addElements(tokens, path, token == '{')
		}
		end, err := tokens.Token()
		if err != nil {
			return err
		}
		text = fmt.Sprintf("%v%v", token, end)
	case string:
		text = strconv.QuoteToASCII(token)
	case nil:
		text = "null"
	default:
		text = fmt.Sprint(token)
	}
	switch {
	case messageType.MatchString(path):
		r.types[text]++
	case path == ".account":
		r.account = text
	case path == ".public_key":
		r.publicKey = text
	}
	fmt.Fprintf(&r.fields, "%-24s %s\n", strings.TrimPrefix(path, "."), text)
	return nil
}

// addElements renders the elements of an object or array whose opening delimiter has already been read.
func (r *payloadReview) addElements(tokens *json.Decoder, path string, object bool) error {
	for i := 0; tokens.More(); i++ {
		element := fmt.Sprintf("%s[%d]", path, i)
		if object {
			token, err := tokens.Token()
			if err != nil {
				return err
			}
			name := fmt.Sprint(token)
			if !plainName.MatchString(name) {
				name = strconv.QuoteToASCII(name)
			}
			element = path + "." + name
		}
		if err := r.addValue(tokens, element); err != nil {
			return err
		}
	}
	_, err := tokens.Token()
	return err
}

// confirmPrompt returns the confirmation prompt. It repeats the account and the message types, because a long payload
// scrolls them off the screen. own is the signing key's own account. The signature would be valid for that account
// too, so the prompt warns if the transaction acts on it.
func (r *payloadReview) confirmPrompt(own []byte) string {
	whose := "the"
	account := cmp.Or(r.account, r.publicKey)
	if strings.EqualFold(account, fmt.Sprintf(`"%x"`, own)) {
		whose = "YOUR OWN"
	}
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(r.types)) {
		counts = append(counts, fmt.Sprintf("%d x %.70s", r.types[name], name))
	}
	return fmt.Sprintf("Sign %s for %s account %.70s?", strings.Join(counts, ", "), whose, account)
}
