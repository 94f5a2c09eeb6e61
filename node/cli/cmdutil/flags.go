package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// defaultAnnotation is the annotation that marks a --config or --api flag as added by [AddConfigFlag] or [APIFlags]. An
// application's command may define its own flags with these names, which must not receive our defaults.
const defaultAnnotation = "default-config"

// AddConfigFlag adds the --config flag. When the command runs, *file is empty only if another flag, such as --api,
// selects the node or chain; see useDefaultConfig.
func AddConfigFlag(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "config", "", "the node's config `FILE` (default /etc/baton/config.json)")
	cobra.CheckErr(cmd.Flags().SetAnnotation("config", defaultAnnotation, []string{}))
}

// chainSelectorFlags returns the names of the flags that select a node or a chain.
func chainSelectorFlags() []string {
	return []string{"config", "api", "data-dir", "genesis", "processor-key"}
}

// useDefaultConfig defaults --config to the config file of the packaged service, unless the user has selected a node
// or chain with another flag.
func (p *Program) useDefaultConfig(cmd *cobra.Command) error {
	flags := cmd.Flags()
	if f := flags.Lookup("config"); f == nil || f.Annotations[defaultAnnotation] == nil {
		return nil
	}
	selectors := slices.DeleteFunc(chainSelectorFlags(), func(name string) bool { return flags.Lookup(name) == nil })
	if slices.ContainsFunc(selectors, flags.Changed) {
		return nil
	}
	if !HasInstalledNode() {
		if f := flags.Lookup("api"); f != nil && f.Annotations[defaultAnnotation] != nil {
			return fmt.Errorf("%s does not exist, and `%s dev` is not running: use --%s",
				config.ServiceConfig, p.Name, strings.Join(selectors, " or --"))
		}
		return fmt.Errorf("%s does not exist, so no node is selected: use --%s",
			config.ServiceConfig, strings.Join(selectors, " or --"))
	}
	return flags.Set("config", config.ServiceConfig)
}

// AdminFlags are the flags of commands that operate on a local node, through package operator or the node's admin
// socket.
type AdminFlags struct {
	operator.Node
	Program *Program
	AsJSON  bool
}

// Add registers the flags on cmd.
func (f *AdminFlags) Add(cmd *cobra.Command, p *Program) {
	f.Program = p
	f.Binary = &p.Binary
	AddConfigFlag(cmd, &f.ConfigFile)
	cmd.Flags().Var(duration.Flag(&f.Timeout, 40*time.Second), "timeout", "how long to wait for the node's response")
	AddJSONFlag(cmd, &f.AsJSON)
}

// AddJSONFlag adds the --json flag, which every command that prints data supports.
func AddJSONFlag(cmd *cobra.Command, asJSON *bool) {
	cmd.Flags().BoolVar(asJSON, "json", false, "print JSON")
}

// AddKeyFlag adds the required --key flag.
func AddKeyFlag(cmd *cobra.Command, file *string) {
	AddRequiredFlag(cmd, file, "key", "key file (required)")
}

// AddRequiredFlag adds a required string flag.
func AddRequiredFlag(cmd *cobra.Command, value *string, name, usage string) {
	cmd.Flags().StringVar(value, name, "", usage)
	cobra.CheckErr(cmd.MarkFlagRequired(name))
}

// AddAppFlag adds the --app flag. Pass its value to [ReadAppSection].
func AddAppFlag(cmd *cobra.Command, app *string) {
	cmd.Flags().StringVar(app, "app", "",
		"application settings for the app section of genesis.json: a file or inline JSON")
}

// ReadAppSection returns the JSON object given in --app, which is either inline JSON or the path of a file. The result
// is empty if the flag was not set.
func ReadAppSection(app string) (json.RawMessage, error) {
	if app == "" || strings.HasPrefix(strings.TrimSpace(app), "{") {
		return json.RawMessage(app), nil
	}
	text, err := textfile.Read(app)
	if err != nil {
		return nil, fmt.Errorf("--app: %w", err)
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, fmt.Errorf("--app: %s is empty: write {} for a chain without settings", app)
	}
	return text, nil
}

// AddPassphraseFlag adds the --passphrase-from flag. There is no flag for the passphrase itself, because other users
// could read it in the process list.
func AddPassphraseFlag(cmd *cobra.Command, from *string) {
	cmd.Flags().StringVar(from, "passphrase-from", "",
		"source of the passphrase: file:PATH, env:NAME or credential:NAME (default: $BATON_KEYS_PASSPHRASE, "+
			"or the source configured for the key's node)")
}

// AddUserFlag adds the --user flag, which names the user that runs the node.
func AddUserFlag(cmd *cobra.Command, name *string) {
	cmd.Flags().StringVar(name, "user", "",
		"user that runs the node (default: the user of its systemd unit, or the current user)")
}

// AddGenesisHashFlag adds the --genesis-hash flag, which identifies the chain that a command trusts.
func AddGenesisHashFlag(cmd *cobra.Command, hash *string) {
	cmd.Flags().StringVar(hash, "genesis-hash", "",
		"hash of the chain's block 0 (default: derived from the genesis file, if possible)")
}

// AddKeysFlag adds the --keys flag, which supplies the chain's known processor key rotations.
func AddKeysFlag(cmd *cobra.Command, file *operator.KeysFile) {
	cmd.Flags().StringVar((*string)(file), "keys", "",
		"saved response of /v1/keys, used to reject anything signed by a processor key after it was replaced")
}

// NATHelp is appended to the help of every flag that takes the host of a new node.
const NATHelp = ";\nbehind NAT, use HOST=LOCAL: other nodes connect to HOST, and the node listens on LOCAL"
