package command

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/operator"
	"github.com/baton-ha/baton/node/chain"
)

// Commander is implemented by an application that has commands of its own. A command with the name of a built-in one
// replaces it. The help lists the others under [GroupApplications], or under the heading in their GroupID.
type Commander interface{ Commands() []*cobra.Command }

// Program is the program that the commands belong to. Make one with [New].
type Program struct {
	operator.Binary
	modules []Module
	version string   // set by the linker, or ""
	renamed []string // the hidden flag --versions
}

// New returns a program, with the arguments of [Main].
func New(name string, modules []Module, versions ...chain.App) *Program {
	p := &Program{modules: modules, version: version}
	p.Name = name
	p.Apps = versions
	for _, m := range modules {
		p.ModuleNames = append(p.ModuleNames, m.Name())
	}
	for _, m := range modulesWith[ChainModule](p) {
		p.Modules = append(p.Modules, m.Chain())
	}
	return p
}

func (p *Program) validate() error {
	if err := p.Validate(); err != nil {
		return err
	}
	if len(p.Apps) == 0 {
		return fmt.Errorf("the program has no application: call cli.Main(%q, APP)", p.Program)
	}
	return nil
}

// withName puts the name of this program into the commands that a text names.
func (p *Program) withName(text string) string {
	return strings.ReplaceAll(text, "`baton ", "`"+p.Name+" ")
}
