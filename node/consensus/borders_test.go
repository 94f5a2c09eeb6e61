package consensus

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	module = "github.com/baton-ha/baton/"
	// maxCoreLines bounds what an auditor has to read. node/docs/SAFETY.md has the figure, too.
	maxCoreLines = 27_000
)

// The core imports only raftify, blockstore and its own packages, on all levels.
func TestCoreStandsAlone(t *testing.T) {
	const format = `{{$d := .Dir}}{{.ImportPath}}{{range .GoFiles}}	{{$d}}/{{.}}{{end}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", format, ".").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	lines := 0
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		pkg, ours := strings.CutPrefix(fields[0], module)
		if !ours {
			continue
		}
		inside := func(dir string) bool { return strings.HasPrefix(pkg+"/", dir) }
		if !slices.ContainsFunc([]string{"raftify/", "blockstore/", "node/consensus/"}, inside) ||
			inside("blockstore/ethsig/") {
			t.Errorf("the core imports %s", pkg)
		}
		for _, file := range fields[1:] {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			lines += bytes.Count(text, []byte("\n"))
		}
	}
	t.Logf("the core has %d lines", lines)
	if lines == 0 || lines > maxCoreLines {
		t.Errorf("the core has %d lines, at most %d", lines, maxCoreLines)
	}
}

// Outside of tests and their tools, only signer.go calls block.Sign.
func TestOneSigner(t *testing.T) {
	const root = "../.."
	tools := []string{"bin", "dist", "scripts", "node/sim", "blockstore/storetest"}
	var callers []string
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (slices.Contains(tools, path) || d.Name() == "node_modules" || d.Name() == ".git"):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Sign" {
				if pkg, ok := s.X.(*ast.Ident); ok && pkg.Name == "block" {
					callers = append(callers, path)
				}
			}
		}
		return nil
	})
	if err != nil || !slices.Equal(callers, []string{"node/consensus/signer.go"}) {
		t.Errorf("block.Sign is used in %v, %v", callers, err)
	}
}
