package consensus

import (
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

const module = "github.com/baton-ha/baton/"

// The core depends only on raftify, blockstore and its own packages, even transitively.
func TestCoreImports(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	paths := strings.Fields(string(out))
	if !slices.Contains(paths, module+"raftify/core") {
		t.Fatalf("the list of imports lacks the election: %s", out)
	}
	for _, path := range paths {
		pkg, ours := strings.CutPrefix(path, module)
		if !ours {
			continue
		}
		inside := func(dir string) bool { return strings.HasPrefix(pkg+"/", dir) }
		if !slices.ContainsFunc([]string{"raftify/", "blockstore/", "node/internal/consensus/"}, inside) {
			t.Errorf("the core imports %s", pkg)
		}
	}
}

// Outside of tests and their tools, only signer.go calls [block.Sign].
func TestOneSigner(t *testing.T) {
	const root = "../../.."
	tools := []string{"bin", "dist", "node/test", "blockstore/storetest"}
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
	if err != nil || !slices.Equal(callers, []string{"node/internal/consensus/signer.go"}) {
		t.Errorf("block.Sign is used in %v, %v", callers, err)
	}
}
