package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// source is a production source file. Every change is an insertion without line breaks, so changes do not interfere
// with each other, and the copy behaves like the original as long as no rule is disabled.
type source struct {
	name       string
	text       string
	tree       *ast.File
	insertions []insertion
}

type insertion struct {
	at   token.Pos
	rank int // orders insertions at the same position
	text string
}

// mutate applies a table to the package in dir. It returns the contents of the modified and new files, keyed by path.
func mutate(repo fs.FS, dir string, t *table) (map[string]string, error) {
	sources, err := readPackage(repo, dir)
	if err != nil {
		return nil, err
	}
	var problems []error
	for _, c := range t.changes {
		if err := c.apply(sources); err != nil {
			problems = append(problems, fmt.Errorf("%s: in %s: %w", c.line, c.in, err))
		}
	}
	pkg := sources[0].tree.Name.Name
	files := map[string]string{path.Join(dir, "mutants.go"): t.declarations(pkg)}
	if len(t.mutants) > 0 {
		files[path.Join(dir, "mutantswitch.go")] = generated + "package " + pkg + "\n" + mutantSwitch
	}
	for _, s := range sources {
		if len(s.insertions) > 0 {
			files[s.name] = s.changed()
		}
	}
	return files, errors.Join(problems...)
}

func readPackage(repo fs.FS, dir string) ([]*source, error) {
	names, err := fs.Glob(repo, dir+"/*.go")
	if err != nil {
		return nil, err
	}
	var sources []*source
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := fs.ReadFile(repo, name)
		if err != nil {
			return nil, err
		}
		tree, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		sources = append(sources, &source{name: name, text: string(text), tree: tree})
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("%s has a table in %s, but no Go files", dir, tablesDir)
	}
	return sources, nil
}

func (c change) apply(sources []*source) error {
	var in *source
	var found []ast.Node
	for _, s := range sources {
		for _, n := range s.declared(c.in) {
			in = s
			found = append(found, n)
		}
	}
	if len(found) != 1 {
		return fmt.Errorf("the name is declared %d times, not once", len(found))
	}
	if f, ok := found[0].(*ast.FuncDecl); ok && c.verb != "field" {
		return c.applyToFunc(in, f)
	}
	if t, ok := found[0].(*ast.StructType); ok && c.verb == "field" {
		in.insert(t.Fields.Opening+1, 0, c.text+";")
		return nil
	}
	return fmt.Errorf("%q does not apply to this declaration", c.verb)
}

func (c change) applyToFunc(s *source, f *ast.FuncDecl) error {
	off := "true"
	if c.mutant != "" {
		off = fmt.Sprintf("mutantEnabled(%q)", c.mutant)
	}
	if c.rule != "" {
		if c.via == "" && f.Recv != nil && len(f.Recv.List[0].Names) > 0 {
			c.via = f.Recv.List[0].Names[0].Name
		}
		if c.via == "" {
			return errors.New(`a function without a receiver needs "via"`)
		}
		off = c.via + ".broken(" + c.rule + ")"
	}
	if c.verb == "first" {
		s.insert(f.Body.Lbrace+1, 0, "if "+off+" { "+c.text+" };")
		return nil
	}
	found := s.find(f.Body, c.text, c.verb == "true" || c.verb == "false" || c.verb == "nil")
	if len(found) != 1 {
		return fmt.Errorf("%s has this text %d times, not once: %s", s.name, len(found), c.text)
	}
	do := "if " + off + " { " + strings.Join(c.do, "; ") + " }"
	switch n := found[0]; c.verb {
	case "true":
		s.enclose(n, "(", " || "+off+")")
	case "false":
		s.enclose(n, "((", ") && !"+off+")")
	case "nil":
		s.enclose(n, "func() error { if "+off+" { return nil }; return ", " }()")
	case "skip":
		s.enclose(n, "if !"+off+" { ", " }")
	case "before":
		s.insert(n.Pos(), -len(s.text), do+"; ")
	case "after":
		s.insert(n.End(), len(s.text), "; "+do)
	}
	return nil
}

// declared returns the functions and types with the given name. Methods are named Type.Method.
func (s *source) declared(name string) (found []ast.Node) {
	ast.Inspect(s.tree, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.TypeSpec:
			if n.Name.Name == name {
				found = append(found, n.Type)
			}
		case *ast.FuncDecl:
			full := n.Name.Name
			if n.Recv != nil {
				full = strings.TrimPrefix(s.textOf(n.Recv.List[0].Type), "*") + "." + full
			}
			if full == name {
				found = append(found, n)
			}
			return false
		}
		return true
	})
	return found
}

// find returns the expressions that equal text, or the statements that begin with it.
func (s *source) find(body ast.Node, text string, expression bool) (found []ast.Node) {
	text = withoutSpace(text)
	for n := range ast.Preorder(body) {
		switch n.(type) {
		case ast.Expr:
			if expression && s.textOf(n) == text {
				found = append(found, n)
			}
		case ast.Stmt:
			if !expression && strings.HasPrefix(s.textOf(n), text) {
				found = append(found, n)
			}
		}
	}
	return found
}

func (s *source) textOf(n ast.Node) string {
	return withoutSpace(s.text[n.Pos()-s.tree.FileStart : n.End()-s.tree.FileStart])
}

func withoutSpace(text string) string { return strings.Join(strings.Fields(text), "") }

func (s *source) insert(at token.Pos, rank int, text string) {
	s.insertions = append(s.insertions, insertion{at, rank, text})
}

// enclose inserts left and right around a node. When nodes are nested, the insertions for the longer node go outside.
func (s *source) enclose(n ast.Node, left, right string) {
	length := int(n.End() - n.Pos())
	s.insert(n.Pos(), -length, left)
	s.insert(n.End(), length, right)
}

// changed returns the file's contents with the insertions applied.
func (s *source) changed() string {
	slices.SortStableFunc(s.insertions, func(a, b insertion) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.rank, b.rank))
	})
	var b strings.Builder
	b.WriteString(generated + "//line :1:1\n")
	done := 0
	for _, in := range s.insertions {
		at := int(in.at - s.tree.FileStart)
		b.WriteString(s.text[done:at])
		b.WriteString(in.text)
		done = at
	}
	b.WriteString(s.text[done:])
	return b.String()
}
