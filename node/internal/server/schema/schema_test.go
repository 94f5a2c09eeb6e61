package schema

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

type Inner struct {
	Hidden string `json:"name"`
	Both   int
	Deep   bool `json:"deep"`
}

type Other struct {
	Both  int
	Maybe uint8 `json:"maybe"`
}

type Page[T any] struct {
	Items []T `json:"items"`
}

type Tree struct {
	Inner
	*Other
	Name     string                  `json:"name" help:"a */ b"`
	Skipped  int                     `json:"-"`
	Quoted   uint64                  `json:"quoted,string"`
	Bytes    []byte                  `json:"bytes,omitempty"`
	Any      json.RawMessage         `json:"any-thing"`
	Amounts  map[string]chain.Amount `json:"amounts"`
	Children Page[*Tree]             `json:"children"`
}

// A schema lists exactly the fields that encoding/json writes.
func TestFieldsAreThoseOfJSON(t *testing.T) {
	s := NewSet()
	example := s.Example(s.Of(reflect.TypeFor[Tree]())) // terminates, although the type is recursive
	var all []string
	for _, p := range s.Named["Tree"].Properties {
		all = append(all, p.Name)
	}
	for _, c := range []struct {
		value any
		want  []string
	}{
		{Tree{}, s.Named["Tree"].Required},
		{example, s.Named["Tree"].Required},
		{Tree{Other: &Other{}, Bytes: []byte{1}}, all},
	} {
		text, err := json.Marshal(c.value)
		var fields map[string]any
		if err != nil || json.Unmarshal(text, &fields) != nil {
			t.Fatal(err)
		}
		if !slices.Equal(slices.Sorted(maps.Keys(fields)), slices.Sorted(slices.Values(c.want))) {
			t.Errorf("%s has not the fields %q", text, c.want)
		}
	}
}

func TestTypeScript(t *testing.T) {
	type Record struct{ N uint32 }
	type pay struct {
		To    []chain.PublicKey `json:"to" help:"the receivers"`
		Count uint64            `json:"count,omitempty"`
	}
	text, err := TypeScript(statemachine.Description{
		Messages: chain.Handlers{chain.On[pay]("pay.all", nil)}.Messages(),
		Queries:  []chain.QueryType{{Path: "tree", Result: reflect.TypeFor[*Tree]()}},
		Events:   []chain.EventType{chain.Emits[Record]("noted")},
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	text = strings.Join(strings.Fields(text), " ")
	for _, want := range []string{
		`"pay.all": { /** the receivers */ to: PublicKey[]; count?: baton.Int; };`,
		`tree: { args: Record<never, never>; result: Tree | null; };`,
		`noted: Record2;`, `export type Record2 = { N: number; };`,
		`export type PageTree = { items: (Tree | null)[] | null; };`,
		`export type Tree = { deep: boolean; maybe?: number; /** a * / b */ name: string; quoted: string; ` +
			`bytes?: string; "any-thing": unknown; amounts: { [key: string]: Amount } | null; children: PageTree; };`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("missing: %s\nin: %s", want, text)
		}
	}
}
