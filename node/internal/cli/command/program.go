package command

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/dev"
	"github.com/baton-ha/baton/node/internal/cli/operator"
	"github.com/baton-ha/baton/node/internal/offchain"
	"github.com/baton-ha/baton/node/internal/statemachine"
)

// Commander adds an application's own commands. A command with the same name as a built-in command replaces it. The
// help lists other commands under [GroupApplications], or under their GroupID if they set one.
type Commander interface{ Commands() []*cobra.Command }

// Program describes the binary that the commands run in: its name, application versions and modules. Create one with
// [New].
type Program struct {
	operator.Binary
	modules []Module
	version string   // set by the linker, or ""
	renamed []string // value of the hidden --versions flag, which exists only with the demo module

	args     []string   // the current command line
	devChain *dev.Chain // the development chain that the current command uses, or nil
}

// New returns a Program. It takes the same arguments as [Main].
func New(name string, modules []Module, versions ...chain.App) *Program {
	p := &Program{modules: modules, version: version}
	p.Name = name
	p.Apps = versions
	for _, m := range modules {
		p.ModuleNames = append(p.ModuleNames, m.Name())
	}
	for _, m := range modulesImplementing[ChainModule](p) {
		p.Modules = append(p.Modules, m.Chain())
	}
	return p
}

func (p *Program) validate() error {
	if err := p.Validate(); err != nil {
		return err
	}
	if len(p.Apps) == 0 {
		return fmt.Errorf("this binary has no application: call cli.Main(%q, APP)", p.Program)
	}
	return offchain.Check(p.Apps...)
}

// substituteName replaces "baton" with this binary's name in the backquoted commands that text mentions.
func (p *Program) substituteName(text string) string {
	return strings.ReplaceAll(text, "`baton ", "`"+p.Name+" ")
}

// genesisFileHash returns the hash of the genesis file, which identifies the chain that a backup belongs to.
func (p *Program) genesisFileHash(g *chain.Genesis) (block.Hash, error) {
	executor, err := statemachine.New(g, p.Apps...)
	if err != nil {
		return block.Hash{}, err
	}
	return executor.GenesisSource(), nil
}
