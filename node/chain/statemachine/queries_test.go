package statemachine

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

type searchQuery struct {
	Type  string       `json:"type"`
	Limit uint8        `json:"limit,omitempty"`
	Open  bool         `json:"open,omitempty"`
	Above chain.Amount `json:"above,omitzero"`
	Tags  []string     `json:"tag"`
}

func ledgerWithQueries(q chain.Queries) chain.App {
	app := chain.Ledger()
	app.Queries = q
	return app
}

func emptyQuery[A any](chain.Reader, A) ([]int, error) { return nil, nil }

func TestTypedQueries(t *testing.T) {
	e, s := newChain(t, testGenesis(newWallets(1)), ledgerWithQueries(chain.Queries{
		chain.OnQuery("search", func(_ chain.Reader, q searchQuery) (string, error) { return fmt.Sprint(q), nil }),
		chain.OnQuery("none", emptyQuery[struct{}]),
	}))
	for query, want := range map[string]string{
		"search?type=a&limit=7&open=true&above=12&tag=x&tag=y": `"{a 7 true 12 [x y]}"`,
		"search?type=":            `"{ 0 false 0 []}"`,
		"none":                    `[]`,
		"search":                  `the parameter "type" is missing`,
		"search?type=a&type=b":    `the parameter "type" is given more than once`,
		"search?type=a&limt=1":    `unknown parameter "limt"`,
		"search?type=a&limit=256": `the parameter "limit" is not a plain integer from 0 to 2^8-1`,
		"search?type=a&open=yes":  `the parameter "open" must be true or false`,
		"search?type=a&above=-1":  `the parameter "above" is invalid`,
	} {
		u, _ := url.Parse(query)
		got, err := e.Query(t.Context(), s, u.Path, u.Query())
		if string(got) != want && (!errors.Is(err, chain.ErrQueryArgs) || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s: %s, %v", query, got, err)
		}
	}
	if _, err := e.Query(t.Context(), s, "other", nil); !errors.Is(err, chain.ErrNoQuery) {
		t.Errorf("unknown path: %v", err)
	}
}

func TestUnusableQueries(t *testing.T) {
	type reserved struct {
		A string `json:"consistency"`
	}
	for name, q := range map[string]chain.Queries{
		"not a struct":  {chain.OnQuery("a", emptyQuery[int])},
		"nested":        {chain.OnQuery("a", emptyQuery[struct{ A []searchQuery }])},
		"reserved":      {chain.OnQuery("a", emptyQuery[reserved])},
		"bad path":      {chain.OnQuery("a?b", emptyQuery[struct{}])},
		"leading slash": {chain.OnQuery("/a", emptyQuery[struct{}])},
		"dot segment":   {chain.OnQuery("a/../b", emptyQuery[struct{}])},
		"nil function":  {chain.OnQuery[struct{}, int]("a", nil)},
		"zero value":    {{}},
		"twice":         {chain.OnQuery("a", emptyQuery[struct{}]), chain.OnQuery("a", emptyQuery[struct{}])},
	} {
		if _, err := New(testGenesis(newWallets(1)), ledgerWithQueries(q)); !errors.Is(err, ErrBadApp) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
