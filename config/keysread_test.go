package config

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

const (
	importPrefix = "github.com/baton-ha/baton/"
	configPath   = importPrefix + "config"
	settingsPath = importPrefix + "config/settings"
)

// A key that is parsed, validated and documented, but never read, silently does nothing. This test type-checks the
// program, and requires that each key is read by code outside the packages config and settings, or by a function that
// such code calls.
func TestEveryKeyIsRead(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := typeCheck(t, importPrefix+"cmd/baton")
	read := program.fieldsRead()
	for key, field := range program.keyFields("", reflect.TypeFor[Config]()) {
		if !read[field] {
			t.Errorf("the key %s has no effect, because nothing reads it: pass it to the node in processor.NewConfig, "+
				"or use it in a command or a module", key)
		}
	}
}

// checkedProgram holds the type-checked source of this module's packages in one program, without their tests.
type checkedProgram struct {
	packages  map[string]*types.Package
	libraries types.Importer
	info      types.Info
	functions map[types.Object]*ast.FuncDecl
}

// Import implements types.Importer.
func (p *checkedProgram) Import(path string) (*types.Package, error) {
	if pkg := p.packages[path]; pkg != nil {
		return pkg, nil
	}
	return p.libraries.Import(path)
}

// typeCheck loads and type-checks the package root and its dependencies.
func typeCheck(t *testing.T, root string) *checkedProgram {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Export", root)
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	positions, exportFiles := token.NewFileSet(), map[string]string{}
	p := &checkedProgram{
		packages:  map[string]*types.Package{},
		libraries: importer.ForCompiler(positions, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exportFiles[path]) }),
		info:      types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}},
		functions: map[types.Object]*ast.FuncDecl{},
	}
	for listed := json.NewDecoder(bytes.NewReader(out)); listed.More(); { // dependencies come first
		var pkg struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		if err := listed.Decode(&pkg); err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(pkg.ImportPath, importPrefix) {
			exportFiles[pkg.ImportPath] = pkg.Export
			continue
		}
		files := make([]*ast.File, len(pkg.GoFiles))
		for i, name := range pkg.GoFiles {
			if files[i], err = parser.ParseFile(positions, filepath.Join(pkg.Dir, name), nil, parser.SkipObjectResolution); err != nil {
				t.Fatal(err)
			}
		}
		if p.packages[pkg.ImportPath], err = (&types.Config{Importer: p}).Check(pkg.ImportPath, positions, files, &p.info); err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			for _, decl := range file.Decls {
				if f, ok := decl.(*ast.FuncDecl); ok {
					p.functions[p.info.Defs[f.Name]] = f
				}
			}
		}
	}
	return p
}

// keyFields returns the struct field behind each key of a section, including the keys of nested sections.
func (p *checkedProgram) keyFields(prefix string, section reflect.Type) map[string]types.Object {
	pkg, fields := p.packages[section.PkgPath()], map[string]types.Object{}
	for f := range section.Fields() {
		if !strictjson.HasKey(f) {
			continue
		}
		key := prefix + strictjson.KeyOf(f)
		if inner, ok := sectionOf(reflect.Zero(f.Type)); ok {
			maps.Copy(fields, p.keyFields(key+".", inner.Type()))
		} else {
			fields[key], _, _ = types.LookupFieldOrMethod(pkg.Scope().Lookup(section.Name()).Type(), false, pkg, f.Name)
		}
	}
	return fields
}

// fieldsRead returns the struct fields whose values the program uses. Validation does not count. Nor does a read in a
// function that also assigns the field, because such a function only copies the value or fills in its default.
func (p *checkedProgram) fieldsRead() map[types.Object]bool {
	read, visited := map[types.Object]bool{}, map[types.Object]bool{}
	var visit func(function types.Object)
	visit = func(function types.Object) {
		decl := p.functions[function]
		if decl == nil || visited[function] || isValidation(function) {
			return
		}
		visited[function] = true
		assigned := p.fieldsAssigned(decl)
		for node := range ast.Preorder(decl) {
			name, _ := node.(*ast.Ident)
			switch used := p.info.Uses[name].(type) {
			case *types.Func:
				visit(used.Origin())
			case *types.Var:
				if used.IsField() && !assigned[used] {
					read[used] = true
				}
			}
		}
	}
	for function := range p.functions {
		if path := function.Pkg().Path(); path != configPath && path != settingsPath {
			visit(function)
		}
	}
	return read
}

// isValidation reports whether a function is named Validate, or collects problems for such a function.
func isValidation(function types.Object) bool {
	for param := range function.Type().(*types.Signature).Params().Variables() {
		if param.Type().String() == "*"+settingsPath+".Problems" {
			return true
		}
	}
	return function.Name() == "Validate"
}

// fieldsAssigned returns the struct fields that a function sets, in assignments or in composite literals.
func (p *checkedProgram) fieldsAssigned(function *ast.FuncDecl) map[types.Object]bool {
	assigned := map[types.Object]bool{}
	for node := range ast.Preorder(function) {
		switch node := node.(type) {
		case *ast.AssignStmt:
			for _, target := range node.Lhs {
				if field, ok := target.(*ast.SelectorExpr); ok {
					assigned[p.info.Uses[field.Sel]] = true
				}
			}
		case *ast.KeyValueExpr:
			if field, ok := node.Key.(*ast.Ident); ok {
				assigned[p.info.Uses[field]] = true
			}
		}
	}
	return assigned
}
