package cmdutil

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/internal/dev"
)

// HasInstalledNode reports whether this machine has the config file of the packaged service.
func HasInstalledNode() bool {
	_, err := os.Stat(config.ServiceConfig)
	return !errors.Is(err, os.ErrNotExist)
}

// useDevChain defaults --api to the running development chain. It sets p.devChain if the command's nodes belong to such
// a chain. There is no default on a machine with an installed node, where an operator could confuse the two chains.
func (p *Program) useDevChain(cmd *cobra.Command) error {
	flags := cmd.Flags()
	if f := flags.Lookup("api"); f == nil || f.Annotations[defaultAnnotation] == nil {
		return nil
	}
	running := dev.RunningChains(p.Name)
	if urls, _ := flags.GetStringSlice("api"); len(urls) > 0 {
		for _, c := range running {
			if !slices.ContainsFunc(urls, func(url string) bool {
				url = strings.Replace(strings.TrimSuffix(url, "/"), "//localhost:", "//127.0.0.1:", 1)
				return !slices.Contains(c.URLs, url)
			}) {
				p.devChain = &c
			}
		}
		return nil
	}
	switch {
	case slices.ContainsFunc(chainSelectorFlags(), flags.Changed) || HasInstalledNode():
	case len(running) == 1:
		p.devChain = &running[0]
		return flags.Set("api", strings.Join(p.devChain.URLs, ","))
	case len(running) > 1:
		return fmt.Errorf("%d development chains are running: select a chain with --api, such as %s or %s",
			len(running), running[0].URLs[0], running[1].URLs[0])
	case flags.Lookup("config") == nil:
		return fmt.Errorf("no chain is selected: use --api, or start `%s dev` in another terminal", p.Name)
	}
	return nil
}

// IsDevAccount reports whether text is the name of a development account, such as alice.
func IsDevAccount(text string) bool { return slices.Contains(dev.AccountNames(), text) }

// ResolveAccount replaces the name of a funded account with its ID, but only on a development chain: anybody could
// take funds that were sent to such an account elsewhere.
func (p *Program) ResolveAccount(text string) string {
	if p.devChain != nil && IsDevAccount(text) {
		return dev.Account(text).String()
	}
	return text
}

// ResolveKey replaces the name of a development chain's funded account with the path of its key file.
func (p *Program) ResolveKey(file string) string {
	if p.devChain != nil && IsDevAccount(file) {
		return p.devChain.KeyFile(file)
	}
	return file
}

// MissingKeyError reports that file is neither a key file nor an account that [Program.ResolveKey] accepts.
func (p *Program) MissingKeyError(file string) error {
	if p.devChain != nil {
		return fmt.Errorf("%q is neither a key file nor a development account (%s): create a key with "+
			"`%s key new --out FILE`", file, strings.Join(dev.AccountNames(), ", "), p.Name)
	}
	return fmt.Errorf("key file %q does not exist: pass the path of a file written by `%s key new`", file, p.Name)
}
