package clientcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// message describes one message type across all application versions that define it.
type message struct {
	name     string
	variants []messageVariant // latest version first
}

// messageVariant is the definition of a message type in one application version.
type messageVariant struct {
	chain.MessageType
	version string
}

// messageTypes returns the message types of all application versions, because the chain may still run an older version.
func messageTypes(p *cmdutil.Program) (all []message) {
	for _, app := range p.Apps {
		for _, t := range app.Handlers.Messages() {
			i := slices.IndexFunc(all, func(m message) bool { return m.name == t.Name })
			if i < 0 {
				i = len(all)
				all = append(all, message{name: t.Name})
			}
			all[i].variants = append(all[i].variants, messageVariant{t, app.Version})
		}
	}
	return all
}

// sameInAllVersions reports whether the message has the same fields in every version that defines it.
func (m *message) sameInAllVersions() bool {
	return !slices.ContainsFunc(m.variants, func(f messageVariant) bool {
		return !slices.EqualFunc(f.Fields, m.variants[0].Fields, func(a, b chain.MessageField) bool {
			return a.Name == b.Name && a.Type == b.Type && a.Optional == b.Optional
		})
	})
}

// newVersionedMessageCmd returns the command for a message whose fields differ between application versions. The
// command accepts the flags of all versions, and encodes the message for the version that the chain currently runs.
func newVersionedMessageCmd(p *cmdutil.Program, name string, m message) *cobra.Command {
	var tx TxFlags
	flags := map[string]*pflag.Flag{} // keyed by field name
	cmd := &cobra.Command{
		Use: name + " --api URL[,URL..] --key FILE", Short: "Send a message of type " + m.name, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			version, err := tx.fetchAppVersion(cmd.Context())
			if err != nil {
				return tx.reportUnsettled(cmd, err)
			}
			i := slices.IndexFunc(m.variants, func(f messageVariant) bool { return f.version == version })
			if i < 0 {
				return tx.reportUnsettled(cmd,
					fmt.Errorf("the chain runs version %s, for which this binary has no message %s", version, m.name))
			}
			text, err := encodeMessage(p, m.variants[i].MessageType, flags)
			if err != nil {
				return tx.reportUnsettled(cmd, fmt.Errorf("the chain runs version %s: %w", version, err))
			}
			return tx.sendToReceiver(cmd, m.variants[i].MessageType, text)
		},
	}
	tx.Add(cmd, p)
	cmd.Long = fmt.Sprintf("%s signs and sends a transaction with one message of type %s. Its flags depend on the\n"+
		"version that the chain runs:\n\n", name, m.name)
	for _, form := range m.variants {
		var use []string
		for _, field := range form.Fields {
			if flags[field.Name] == nil {
				flags[field.Name] = addFieldFlag(cmd, field) // validated later, once the version is known
			}
			use = append(use, fieldUsage(field, flags[field.Name]))
		}
		cmd.Long += fmt.Sprintf("  %s: %s\n", form.version, strings.Join(use, " "))
	}
	cmd.Long += "\n" + TxHelp
	return cmd
}

// encodeMessage builds the JSON for a message of type m from flags, which is keyed by field name.
func encodeMessage(p *cmdutil.Program, m chain.MessageType, flags map[string]*pflag.Flag) (json.RawMessage, error) {
	message := map[string]json.RawMessage{"type": fmt.Appendf(nil, "%q", m.Name)}
	for _, field := range m.Fields {
		switch flag := flags[field.Name]; {
		case flag.Changed:
			f := fieldFlag{typ: field.Type}
			text := flag.Value.String()
			if field.Type == reflect.TypeFor[chain.PublicKey]() {
				text = p.ResolveAccount(text)
			}
			if err := f.parse(text); err != nil {
				return nil, fmt.Errorf("--%s: %w", flag.Name, err)
			}
			message[field.Name] = f.value
		case field.Optional: // omitted, so that a repeated command signs the same message after an upgrade adds it
		case field.Type.Kind() == reflect.Bool:
			message[field.Name] = json.RawMessage("false")
		default:
			return nil, fmt.Errorf("message %s requires --%s", m.Name, flag.Name)
		}
	}
	for field, flag := range flags {
		if flag.Changed && message[field] == nil {
			return nil, fmt.Errorf("message %s does not accept --%s", m.Name, flag.Name)
		}
	}
	return json.Marshal(message)
}

// fetchAppVersion asks the nodes which application version will execute the next block.
func (f *TxFlags) fetchAppVersion(ctx context.Context) (string, error) {
	ctx, c, done, err := f.API.Open(ctx)
	if err != nil {
		return "", err
	}
	defer done()
	status, err := c.Status(ctx)
	if err != nil {
		return "", fmt.Errorf("read the version of the chain: %w", err)
	}
	return status.ChainVersion, nil
}

// sendsType is the annotation that names the message type of a generated tx command.
const sendsType = "message-type"

// SampleTx returns arguments for `tx` that send the first message type of an application version, with made-up values.
func SampleTx(p *cmdutil.Program, root *cobra.Command, version, key, receiver string) string {
	tx, _, _ := root.Find([]string{"tx"})
	for _, m := range messageTypes(p) {
		form := slices.IndexFunc(m.variants, func(f messageVariant) bool { return f.version == version })
		i := slices.IndexFunc(tx.Commands(), func(c *cobra.Command) bool { return c.Annotations[sendsType] == m.name })
		if form < 0 || i < 0 {
			continue
		}
		cmd := tx.Commands()[i]
		words := []string{cmd.Name(), "--key", key}
		for _, field := range m.variants[form].Fields {
			flag := strings.ReplaceAll(field.Name, "_", "-")
			if cmd.Flags().Lookup(messagePrefix+flag) != nil {
				flag = messagePrefix + flag
			}
			if isRequired(field) && cmd.Flags().Lookup(flag).DefValue == "" {
				words = append(words, "--"+flag, shellquote.Word(sampleValue(field, receiver)))
			}
		}
		return strings.Join(words, " ")
	}
	return "send --key " + key + ` --message '{"type":"noop"}'`
}

// sampleValue returns a flag value that has the type of a message field.
func sampleValue(field chain.MessageField, account string) string {
	flag := fieldFlag{typ: field.Type}
	switch {
	case field.Type == reflect.TypeFor[chain.PublicKey]():
		return account
	case field.Name == "asset" && flag.Set(chain.NativeAsset) == nil:
		return chain.NativeAsset
	}
	for _, value := range []string{"test", "1", "[]"} {
		if flag.Set(value) == nil {
			return value
		}
	}
	zero, _ := json.Marshal(reflect.New(field.Type).Interface()) // message fields can always be encoded
	return strings.Trim(string(zero), `"`)
}
