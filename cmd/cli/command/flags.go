package command

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/operator"
)

// hasDefault is the annotation of the flags of addConfig. A command of the application may have another flag --config.
const hasDefault = "default-config"

// addConfig adds the flag --config. The file is "" only if another flag selects the node or the chain.
func addConfig(cmd *cobra.Command, file *string) {
	cmd.Flags().StringVar(file, "config", "", "the node's config `FILE` (default /etc/baton/config.json)")
	cobra.CheckErr(cmd.Flags().SetAnnotation("config", hasDefault, []string{}))
}

// useDefaultConfig sets --config to the file of the packaged service, unless a flag selects the node or the chain.
func (p *Program) useDefaultConfig(cmd *cobra.Command) error {
	flags := cmd.Flags()
	if f := flags.Lookup("config"); f == nil || f.Annotations[hasDefault] == nil {
		return nil
	}
	selectors := slices.DeleteFunc([]string{"config", "api", "data-dir", "genesis", "processor-key"},
		func(name string) bool { return flags.Lookup(name) == nil })
	if slices.ContainsFunc(selectors, flags.Changed) {
		return nil
	}
	if _, err := os.Stat(p.ConfigFile()); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s does not exist: run this on a machine with the files of a node, or use --%s",
			p.ConfigFile(), strings.Join(selectors, " or --"))
	}
	return flags.Set("config", p.ConfigFile())
}

// adminFlags select a node on this machine, for the procedures of package operator and for its admin socket.
type adminFlags struct {
	operator.Node
	program *Program
	asJSON  bool
}

func (f *adminFlags) add(cmd *cobra.Command, p *Program) {
	f.program = p
	f.Binary = &p.Binary
	addConfig(cmd, &f.ConfigFile)
	cmd.Flags().DurationVar(&f.Timeout, "timeout", 40*time.Second, "how long to wait for the answer")
	flagset.AddJSON(cmd, &f.asJSON)
}

// addPassphrase adds the flag for the source of a passphrase. The passphrase itself is no flag, because other users
// could see it in the list of processes.
func addPassphrase(cmd *cobra.Command, p *Program, from *string) {
	cmd.Flags().StringVar(from, "passphrase-from", "",
		"source of the passphrase: file:PATH, env:NAME or credential:NAME (default: $"+p.EnvName("keys.passphrase")+
			", or that of the node whose key it is)")
}

func addUser(cmd *cobra.Command, name *string) {
	cmd.Flags().StringVar(name, "user", "", "the user who runs the node (default: that of its systemd unit, or you)")
}

func addGenesisHash(cmd *cobra.Command, hash *string) {
	cmd.Flags().StringVar(hash, "genesis-hash", "",
		"hash of block 0 of the chain (default: that of the genesis file, if this program can compute it)")
}

// addKeys adds the flag --keys.
func addKeys(cmd *cobra.Command, file *operator.KeysFile) {
	cmd.Flags().StringVar((*string)(file), "keys", "",
		"file with an answer of /v1/keys: refuses what a replaced processor key has signed above its rotation")
}
