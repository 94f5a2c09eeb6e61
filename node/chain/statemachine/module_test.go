package statemachine

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// sectionOnly is a module that has a section in the genesis file, but no [Rules].
type sectionOnly struct{}

func (sectionOnly) Name() string                                             { return "extra" }
func (m sectionOnly) Read(*chain.Fields) (chain.Module, error)               { return m, nil }
func (m sectionOnly) Clone() chain.Module                                    { return m }
func (sectionOnly) Validate(*chain.Genesis, func(string, ...any))            {}
func (sectionOnly) Genesis(*chain.Genesis, func(key, value []byte)) []string { return nil }
func (sectionOnly) Wallets() bool                                            { return false }

func TestModuleWithoutRulesIsRejected(t *testing.T) {
	g := testGenesis(nil)
	g.Modules = []chain.Module{sectionOnly{}}
	if _, err := New(g, chain.Ledger()); !errors.Is(err, chain.ErrBadGenesis) ||
		!strings.Contains(err.Error(), "module extra") {
		t.Errorf("got %v, want an error that names the module", err)
	}
}
