package chain

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
)

type searchQuery struct {
	Type  string   `json:"type"`
	Limit uint8    `json:"limit,omitempty"`
	Open  bool     `json:"open,omitempty"`
	Above Amount   `json:"above,omitzero"`
	Tags  []string `json:"tag"`
}

func ledgerWithQueries(q Queries) App {
	app := Ledger()
	app.Queries = q
	return app
}

func emptyQuery[A any](Reader, A) ([]int, error) { return nil, nil }

func TestTypedQueries(t *testing.T) {
	e, s := newChain(t, testGenesis(newWallets(1)), ledgerWithQueries(Queries{
		OnQuery("search", func(_ Reader, q searchQuery) (string, error) { return fmt.Sprint(q), nil }),
		OnQuery("none", emptyQuery[struct{}]),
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
		if string(got) != want && (!errors.Is(err, ErrQueryArgs) || !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s: %s, %v", query, got, err)
		}
	}
	if _, err := e.Query(t.Context(), s, "other", nil); !errors.Is(err, ErrNoQuery) {
		t.Errorf("unknown path: %v", err)
	}
}

func TestUnusableQueries(t *testing.T) {
	type reserved struct {
		A string `json:"consistency"`
	}
	for name, q := range map[string]Queries{
		"not a struct":  {OnQuery("a", emptyQuery[int])},
		"nested":        {OnQuery("a", emptyQuery[struct{ A []searchQuery }])},
		"reserved":      {OnQuery("a", emptyQuery[reserved])},
		"bad path":      {OnQuery("a?b", emptyQuery[struct{}])},
		"leading slash": {OnQuery("/a", emptyQuery[struct{}])},
		"dot segment":   {OnQuery("a/../b", emptyQuery[struct{}])},
		"nil function":  {OnQuery[struct{}, int]("a", nil)},
		"zero value":    {{}},
		"twice":         {OnQuery("a", emptyQuery[struct{}]), OnQuery("a", emptyQuery[struct{}])},
	} {
		if _, err := New(testGenesis(newWallets(1)), ledgerWithQueries(q)); !errors.Is(err, ErrBadApp) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
