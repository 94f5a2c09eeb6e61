package main

import (
	"go/parser"
	"go/token"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// Every code fragment that the tables quote must occur exactly once in the production code. If you change the code that
// implements a rule, update its table too.
func TestTablesMatchTheProduct(t *testing.T) {
	files, mutants, err := mutateAll(os.DirFS("../../.."))
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files:\n%v", len(files), err)
	}
	for name, text := range files {
		if _, err := parser.ParseFile(token.NewFileSet(), name, text, 0); err != nil {
			t.Error(err)
		}
	}
	seen := map[string]bool{}
	for _, m := range mutants {
		if seen[m.name] {
			t.Errorf("mutant %s is declared twice", m.name)
		}
		seen[m.name] = true
	}
}

const product = `package p

type T struct{ a, b bool }

func (t *T) f() bool {
	g(1)
	g(2)
	return t.a ||
		t.b
}

func g(int) {}
`

// mutateProduct applies lines to the sample source as the directives of a rule R, with T.f selected initially.
func mutateProduct(lines string) (string, error) {
	files, _, err := mutateAll(fstest.MapFS{
		"p/p.go":             {Data: []byte(product)},
		tablesDir + "/p.txt": {Data: []byte("rule R r: a rule\nin T.f\n" + lines)},
	})
	return files["p/p.go"], err
}

func TestChanges(t *testing.T) {
	for _, c := range []struct{ lines, want string }{
		{"true t.a", "return (t.a || t.broken(R)) || t.b"},
		{"false t.a||t.b", "return ((t.a || t.b) && !t.broken(R))"},
		{"false t.a || t.b\ntrue t.b", "return ((t.a || (t.b || t.broken(R))) && !t.broken(R))"},
		{"skip g(1\nbefore g(1\ndo x()\ndo y()", "if t.broken(R) { x(); y() }; if !t.broken(R) { g(1) }"},
		{"after g(2)\ndo x()\nskip g(2)", "if !t.broken(R) { g(2) }; if t.broken(R) { x() }"},
		{"in g via all\nfirst return", "func g(int) { if all.broken(R) { return }; }"},
		{"in T\nfield faults", "struct{ faults; a, b bool }"},
	} {
		got, err := mutateProduct(c.lines)
		if err != nil || !strings.Contains(withoutSpace(got), withoutSpace(c.want)) {
			t.Fatalf("%q: %v, want %s in\n%s", c.lines, err, c.want, got)
		}
		set := token.NewFileSet()
		tree, err := parser.ParseFile(set, "p.go", got, 0)
		if err != nil || set.Position(tree.End()).Line != strings.Count(product, "\n") {
			t.Errorf("%q: %v, or the line numbers have changed:\n%s", c.lines, err, got)
		}
	}
}

func TestBadTables(t *testing.T) {
	for _, c := range []struct{ lines, want string }{
		{"true t.c", "p.txt:3: in T.f: p/p.go has this text 0 times"},
		{"true t.a ||", "0 times"},
		{"skip g(", "2 times"},
		{"in T.h\nfirst return", "declared 0 times"},
		{"in g\nfirst return", `needs "via"`},
		{"field x int", "does not apply"},
		{"do x()", "must follow"},
		{"rule S", "want rule"},
		{"mutant m", "want mutant"},
		{"test p TestF", "below a mutant"},
		{"flase t.a", "unknown word"},
	} {
		if _, err := mutateProduct(c.lines); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %s", c.lines, err, c.want)
		}
	}
}
