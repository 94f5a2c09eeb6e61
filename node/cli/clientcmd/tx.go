package clientcmd

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/typedflags"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

// newTxCmd returns the `tx` command, with a subcommand for each message type that any version of the application
// describes.
func newTxCmd(p *cmdutil.Program) *cobra.Command {
	send := newTxSendCmd(p)
	cmds := append(newTxKeyCmds(p), newTxCancelKeyCmd(p))
	for _, m := range cmdutil.ModulesImplementing[cmdutil.TxCommands](p) {
		cmds = append(cmds, m.TxCommands(p)...)
	}
	transfer := chain.Handlers{chain.Transfers()}.Messages()[0]
	for _, m := range messageTypes(p) {
		name := strings.ReplaceAll(m.name, "_", "-")
		for slices.ContainsFunc(append(cmds, send), func(c *cobra.Command) bool { return c.Name() == name }) {
			name = messagePrefix + name
		}
		switch newest := m.variants[0].MessageType; {
		case !m.sameInAllVersions():
			cmds = append(cmds, newVersionedMessageCmd(p, name, m))
		case reflect.DeepEqual(newest, transfer):
			cmds = append(cmds, newTxTransferCmd(p))
		default:
			cmds = append(cmds, newMessageCmd(p, name, newest))
		}
		cmds[len(cmds)-1].Annotations = map[string]string{sendsType: m.name}
	}
	return cmdutil.Signing(cmdutil.Group("tx", "Send transactions", append(cmds, send)...))
}

// messagePrefix is prepended to the command or flag name of a message type or field if the name is already taken.
const messagePrefix = "message-"

func newMessageCmd(p *cmdutil.Program, name string, m chain.MessageType) *cobra.Command {
	var tx TxFlags
	flags := map[string]*pflag.Flag{} // keyed by field name
	cmd := &cobra.Command{
		Use: name, Short: "Send a message of type " + m.Name, Args: cobra.NoArgs,
		Long:    fmt.Sprintf("%s signs and sends a transaction with one message of type %s.\n%s", name, m.Name, TxHelp),
		Example: "  baton tx " + name + " --api http://127.0.0.1:7002 --key me.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			text, err := encodeMessage(p, m, flags)
			if err != nil {
				return err
			}
			return tx.sendToReceiver(cmd, m, text)
		},
	}
	tx.Add(cmd, p)
	use := []string{name, "--api URL[,URL..] --key FILE"}
	for _, field := range m.Fields {
		flag := addFieldFlag(cmd, field)
		flag.Value = &fieldFlag{typ: field.Type}
		flags[field.Name] = flag
		if isRequired(field) {
			flag.Usage += " (required)"
			cmd.Example += " " + fieldUsage(field, flag)
			cobra.CheckErr(cmd.MarkFlagRequired(flag.Name))
		}
		use = append(use, fieldUsage(field, flag))
	}
	cmd.Use = strings.Join(use, " ")
	return cmd
}

// addFieldFlag adds a string flag for a message field, prefixing its name if it collides with an existing flag.
func addFieldFlag(cmd *cobra.Command, field chain.MessageField) *pflag.Flag {
	name := strings.ReplaceAll(field.Name, "_", "-")
	if cmd.Flags().Lookup(name) != nil || name == "help" {
		name = messagePrefix + name
	}
	cmd.Flags().String(name, "", cmp.Or(field.Help, "the message's "+field.Name))
	cmdutil.AllowEmpty(cmd, name)
	flag := cmd.Flags().Lookup(name)
	if field.Type.Kind() == reflect.Bool {
		flag.NoOptDefVal = "true"
	}
	if (&fieldFlag{typ: field.Type}).Type() == "JSON" {
		template := jsonTemplate(field.Type)
		flag.Usage += ": " + template
		if strings.Contains(template, `"?:`) {
			flag.Usage += ", where ? marks an optional field"
		}
	}
	return flag
}

func isRequired(field chain.MessageField) bool {
	return !field.Optional && field.Type.Kind() != reflect.Bool
}

// fieldUsage formats a field's flag for the usage line, such as "--seat TEXT", in brackets if it is optional.
func fieldUsage(field chain.MessageField, flag *pflag.Flag) string {
	text := "--" + flag.Name + " " + (&fieldFlag{typ: field.Type}).Type()
	if isRequired(field) {
		return text
	}
	return "[" + strings.TrimSuffix(text, " bool") + "]"
}

// fieldFlag is a [pflag.Value] for a message field. It accepts only values that decode into the field's Go type.
type fieldFlag struct {
	typ   reflect.Type
	text  string          // the value as typed by the user
	value json.RawMessage // the value as JSON; nil if the flag was not set
}

// isString reports whether the field is encoded as a JSON string.
func (f *fieldFlag) isString() bool {
	return f.typ.Kind() == reflect.String ||
		reflect.PointerTo(f.typ).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func (f *fieldFlag) isInteger() bool {
	return f.typ.Kind() >= reflect.Int && f.typ.Kind() <= reflect.Uint64
}

// Set implements [pflag.Value].
func (f *fieldFlag) Set(text string) error {
	f.text = text
	if f.typ == reflect.TypeFor[chain.PublicKey]() && cmdutil.IsDevAccount(text) {
		return nil // encodeMessage resolves or rejects the name, once the chain is known
	}
	return f.parse(text)
}

// parse converts text to the field's JSON value.
func (f *fieldFlag) parse(text string) error {
	if f.typ == reflect.TypeFor[chain.PublicKey]() {
		account, err := chain.ParseAccount(text)
		if err != nil {
			return err
		}
		text = account.String()
	}
	if digits, ok := typedflags.Decimal(text); ok && f.isInteger() && !f.isString() {
		text = digits
	}
	value := json.RawMessage(text)
	if f.isString() {
		var err error
		if value, err = json.Marshal(text); err != nil {
			return err
		}
	}
	if err := json.Unmarshal(value, reflect.New(f.typ).Interface()); err != nil {
		return f.explain(err)
	}
	f.value = value
	return strictjson.Check(value, nil)
}

// explain rewords an error from decoding the flag's value, so that it names JSON fields and types instead of Go types.
func (f *fieldFlag) explain(err error) error {
	mismatch, isMismatch := errors.AsType[*json.UnmarshalTypeError](err)
	_, isSyntax := errors.AsType[*json.SyntaxError](err)
	switch {
	case f.isString(), !isMismatch && !isSyntax: // from an UnmarshalText method
		return err
	case f.Type() != "JSON":
		return fmt.Errorf("want %s", f.expected())
	case isMismatch && mismatch.Field != "":
		return fmt.Errorf("%s: unexpected %s; want %s", mismatch.Field, mismatch.Value, f.expected())
	case isMismatch:
		return fmt.Errorf("unexpected %s; want %s", mismatch.Value, f.expected())
	}
	return fmt.Errorf("%w; want %s", err, f.expected())
}

// expected describes the values that the flag accepts, unless they are strings.
func (f *fieldFlag) expected() string {
	switch {
	case f.isInteger() && f.typ.Kind() < reflect.Uint:
		return fmt.Sprintf("a whole number from -2^%d to 2^%[1]d-1", f.typ.Bits()-1)
	case f.isInteger():
		return fmt.Sprintf("a whole number below 2^%d", f.typ.Bits())
	case f.Type() == "JSON":
		return strictjson.TypeName(f.typ) + " of the form " + jsonTemplate(f.typ)
	}
	return strictjson.TypeName(f.typ)
}

// jsonTemplate shows the JSON encoding of a message field's type, as in [{"price":"N","note"?:"TEXT"}]. A question mark
// follows the name of an optional field.
func jsonTemplate(typ reflect.Type) string {
	switch f := (&fieldFlag{typ: typ}); {
	case f.isString():
		return `"` + f.Type() + `"`
	case typ.Kind() == reflect.Slice:
		return "[" + jsonTemplate(typ.Elem()) + "]"
	case typ.Kind() != reflect.Struct:
		return f.Type()
	}
	var fields []string
	for field := range typ.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "-" || !field.IsExported() {
			continue
		}
		mark := ""
		if strings.Contains(options, "omitzero") || strings.Contains(options, "omitempty") {
			mark = "?"
		}
		fields = append(fields, fmt.Sprintf("%q%s:%s", cmp.Or(name, field.Name), mark, jsonTemplate(field.Type)))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// String implements [pflag.Value].
func (f *fieldFlag) String() string { return f.text }

// Type implements [pflag.Value]. It returns the placeholder shown in the usage line, such as N or TEXT.
func (f *fieldFlag) Type() string {
	switch {
	case f.typ == reflect.TypeFor[chain.PublicKey]():
		return "PUBKEYHEX"
	case f.typ == reflect.TypeFor[chain.Amount](), f.isInteger():
		return "N"
	case f.isString():
		return "TEXT"
	case f.typ.Kind() == reflect.Bool:
		return "bool"
	default:
		return "JSON"
	}
}

// TxFlags are the common flags of the tx commands.
type TxFlags struct {
	API            cmdutil.APIFlags
	Key            string
	cosigners      []string
	account        string
	Save           string
	chainID        string
	Genesis        string
	nonce          uint64
	idempotencyKey idempotencyKeyFlag
	maxHeight      uint64
	dryRun         bool
	sameTx         bool // repeating the command sends the same transaction
	repeatable     bool // executing the message twice does no harm, so it needs no idempotency key
	AsJSON         bool
	// ConflictCode is the app_code of a retryable rejection that has the outcome "conflict" instead of "unknown".
	ConflictCode string
}

// Add registers the flags on cmd.
func (f *TxFlags) Add(cmd *cobra.Command, p *cmdutil.Program) {
	f.addUnkeyed(cmd, p)
	cmd.Flags().Var(&f.idempotencyKey, "idempotency-key",
		"your ID for this order, at most 64 bytes; the account executes only one transaction with it")
}

// addUnkeyed registers all flags except --idempotency-key, which a privileged message cannot have.
func (f *TxFlags) addUnkeyed(cmd *cobra.Command, p *cmdutil.Program) {
	f.API.Add(cmd, p, false, time.Minute)
	cmdutil.AddKeyFlag(cmd, &f.Key)
	cmd.Flags().StringVar(&f.account, "account", "",
		"account to send from, 64 hex digits (default: the public key of --key)")
	cmd.Flags().StringArrayVar(&f.cosigners, "cosigner", nil, "additional key file to sign with; may be repeated")
	cmd.Flags().StringVar(&f.Save, "save", "",
		"write the transaction to this file for tx cosign, instead of sending it")
	cmd.Flags().StringVar(&f.chainID, "chain-id", "", "id of the chain (default: the id that the nodes report)")
	cmd.Flags().StringVar(&f.Genesis, "genesis", "",
		"genesis.json of the chain, or the hash of block 0 in hex; the transaction is valid only "+
			"on that chain (default: the hash that the nodes report)")
	cmd.Flags().Uint64Var(&f.nonce, "nonce", 0,
		"nonce of the transaction (default: the account's next nonce); repeating a command with "+
			"the same --nonce resends the same transaction")
	cmd.Flags().Uint64Var(&f.maxHeight, "max-height", 0,
		"last height at which the transaction may execute (default: no limit)")
	f.addDryRun(cmd)
	cmd.MarkFlagsMutuallyExclusive("dry-run", "save")
	cmdutil.AddJSONFlag(cmd, &f.AsJSON)
}

func (f *TxFlags) addDryRun(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false,
		"do not send the transaction; print the events and balance changes that it would cause")
}

// chainIdentity returns the chain ID and genesis hash given by --chain-id and --genesis. The client asks the nodes for
// whichever is left empty.
func (f *TxFlags) chainIdentity() (client.Chain, error) {
	known := client.Chain{ID: f.chainID}
	if f.Genesis == "" {
		return known, nil
	}
	if hash, err := block.ParseHash(f.Genesis); err == nil {
		known.Genesis = hash
		return known, nil
	}
	g, err := f.API.Program.LoadGenesis(f.Genesis)
	if err != nil {
		return known, fmt.Errorf("--genesis: %w", err)
	}
	if f.chainID != "" && f.chainID != g.ChainID {
		return known, fmt.Errorf("--chain-id is %q, but %s belongs to chain %q", f.chainID, f.Genesis, g.ChainID)
	}
	known.ID = g.ChainID
	if known.Genesis, err = f.API.Program.GenesisHash(g, nil); errors.Is(err, statemachine.ErrNoCode) {
		err = fmt.Errorf("--genesis %s: %w; pass the hash of block 0 instead, %s", f.Genesis, err,
			operator.GenesisHashHint)
	}
	return known, err
}

func newTxSendCmd(p *cmdutil.Program) *cobra.Command {
	var (
		tx   TxFlags
		text string
	)
	cmd := &cobra.Command{
		Use:   "send --api URL[,URL..] --key FILE --message JSON --idempotency-key ID",
		Short: "Send an arbitrary JSON message",
		Long: "send signs and sends a transaction with one message, a JSON object with a \"type\" field.\n" +
			TxHelp,
		Example: `  baton tx send --api http://127.0.0.1:7002 --key me.json --idempotency-key order-1 ` +
			`--message '{"type":"TYPE",...}'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var message map[string]json.RawMessage
			if err := json.Unmarshal([]byte(text), &message); err != nil || message["type"] == nil {
				return fmt.Errorf("--message is %q: want a JSON object with a \"type\"", text)
			}
			if err := strictjson.Check([]byte(text), nil); err != nil {
				return fmt.Errorf("--message: %w", err)
			}
			return tx.send(cmd, json.RawMessage(text))
		},
	}
	tx.Add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &text, "message", "the message, a JSON object (required)")
	return cmd
}

func newTxTransferCmd(p *cmdutil.Program) *cobra.Command {
	var (
		tx                TxFlags
		to, asset, amount string
	)
	cmd := &cobra.Command{
		Use:   "transfer --api URL[,URL..] --key FILE --to PUBKEYHEX --amount N [--asset native] --idempotency-key ID",
		Short: "Transfer funds to another account",
		Long: "transfer sends an amount of an asset from the account of --key to another account.\n" +
			TxHelp,
		Args: cobra.NoArgs,
		Example: "  baton tx transfer --api http://127.0.0.1:7002 --key me.json --to $ACCOUNT --amount 5 " +
			"--idempotency-key order-1",
		RunE: func(cmd *cobra.Command, _ []string) error {
			receiver, err := chain.ParseAccount(p.ResolveAccount(to))
			if err != nil {
				return fmt.Errorf("--to: %.80q: %w", to, err)
			}
			message, err := client.Transfer{To: receiver[:], Asset: asset, Amount: amount}.Message()
			if err != nil {
				return fmt.Errorf("--amount is %.80q: want a whole number above 0 and below 2^256", amount)
			}
			return tx.sendToReceiver(cmd, chain.Handlers{chain.Transfers()}.Messages()[0], message)
		},
	}
	tx.Add(cmd, p)
	cmdutil.AddRequiredFlag(cmd, &to, "to", "account of the receiver: 64 hex digits or a 0x address (required)")
	cmdutil.AddRequiredFlag(cmd, &amount, "amount", "amount, a whole number (required)")
	cmd.Flags().StringVar(&asset, "asset", client.NativeAsset, "asset to transfer")
	return cmd
}
