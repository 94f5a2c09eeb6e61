package chain

import (
	"errors"
	"strings"
	"testing"
)

// sectionOnly is a module that has a section in the genesis file, but no [Rules].
type sectionOnly struct{}

func (sectionOnly) Name() string                                       { return "extra" }
func (m sectionOnly) Read(*Fields) (Module, error)                     { return m, nil }
func (m sectionOnly) Clone() Module                                    { return m }
func (sectionOnly) Validate(*Genesis, func(string, ...any))            {}
func (sectionOnly) Genesis(*Genesis, func(key, value []byte)) []string { return nil }
func (sectionOnly) Wallets() bool                                      { return false }

func TestModuleWithoutRulesIsRejected(t *testing.T) {
	g := testGenesis(nil)
	g.Modules = []Module{sectionOnly{}}
	if _, err := New(g, Ledger()); !errors.Is(err, ErrBadGenesis) || !strings.Contains(err.Error(), "module extra") {
		t.Errorf("got %v, want an error that names the module", err)
	}
}
