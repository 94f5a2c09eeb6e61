package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// generatedDirs lists the directories that contain no source files of ours.
var generatedDirs = []string{".git", "bin", "dist", "chaos-report", "node_modules"}

var (
	goModLine    = regexp.MustCompile(`(?m)^module (\S+)`)
	majorVersion = regexp.MustCompile(`^v\d+$`)
)

// tree is an index of the declarations in a repository.
type tree struct {
	root     string
	fset     *token.FileSet
	packages []*pkg
	guides   []string
	// fileNames contains the base name of every file.
	fileNames map[string]bool
	// byPath contains our packages, and the external packages that have been loaded so far, or nil if not found.
	byPath map[string]*pkg
	// importErr is the first failure to load an external package.
	importErr error
}

// pkg contains the declarations of all Go files in a directory, whatever their build tags and package clauses.
type pkg struct {
	name, path, dir string
	files           []*ast.File
	// declared contains the top-level names, and the fields and methods in the form "Type.member".
	declared map[string]bool
	isType   map[string]bool
	// embeds lists, for each type, the types that it embeds or is defined as.
	embeds map[string][]typeRef
}

// typeRef is the name of a type, as it is written in a file. The qualifier is empty for a type of the same package.
type typeRef struct {
	file            *ast.File
	qualifier, name string
}

// readTree parses the Go files below root, and lists the guides.
func readTree(root string) (*tree, error) {
	t := &tree{root: root, fset: token.NewFileSet(), fileNames: map[string]bool{}, byPath: map[string]*pkg{}}
	importPaths := map[string]string{} // by directory
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			t.fileNames[d.Name()] = true
			if path.Ext(name) == ".md" {
				t.guides = append(t.guides, name)
			}
			return nil
		case slices.Contains(generatedDirs, d.Name()):
			return fs.SkipDir
		}
		dir := filepath.Join(root, name)
		importPaths[name] = path.Join(importPaths[path.Dir(name)], d.Name())
		if text, err := os.ReadFile(filepath.Join(dir, "go.mod")); err == nil && goModLine.Match(text) {
			importPaths[name] = string(goModLine.FindSubmatch(text)[1])
		}
		p, err := t.parseDir(dir, importPaths[name])
		if err == nil && len(p.files) > 0 {
			t.packages = append(t.packages, p)
			t.byPath[p.path] = p
		}
		return err
	})
	return t, err
}

func (t *tree) parseDir(dir, importPath string) (*pkg, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	p := &pkg{
		path: importPath, dir: dir,
		declared: map[string]bool{}, isType: map[string]bool{}, embeds: map[string][]typeRef{},
	}
	for _, entry := range entries {
		if entry.IsDir() || path.Ext(entry.Name()) != ".go" {
			continue
		}
		const mode = parser.ParseComments | parser.SkipObjectResolution
		file, err := parser.ParseFile(t.fset, filepath.Join(dir, entry.Name()), nil, mode)
		if err != nil {
			return nil, err
		}
		p.addFile(file)
	}
	return p, nil
}

func (p *pkg) addFile(file *ast.File) {
	p.files = append(p.files, file)
	if p.name == "" || p.name == "main" { // a library's directory may also contain a generator
		p.name = strings.TrimSuffix(file.Name.Name, "_test")
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch decl := node.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			if decl.Recv.NumFields() > 0 {
				name = typeName(file, decl.Recv.List[0].Type).name + "." + name
			}
			p.declared[name] = true
		case *ast.ValueSpec:
			for _, name := range decl.Names {
				p.declared[name.Name] = true
			}
		case *ast.TypeSpec:
			p.isType[decl.Name.Name] = true
			p.addType(file, decl.Name.Name, decl.Type)
		default:
			return true
		}
		return false // names inside a function are not declarations of the package
	})
}

// addType records a type or a field, with its members.
func (p *pkg) addType(file *ast.File, name string, definition ast.Expr) {
	p.declared[name] = true
	var members []*ast.Field
	switch definition := definition.(type) {
	case *ast.StructType:
		members = definition.Fields.List
	case *ast.InterfaceType:
		members = definition.Methods.List
	default:
		p.embeds[name] = append(p.embeds[name], typeName(file, definition))
	}
	for _, member := range members {
		for _, field := range member.Names {
			p.addType(file, name+"."+field.Name, member.Type)
		}
		if member.Names == nil {
			embedded := typeName(file, member.Type)
			p.addType(file, name+"."+embedded.name, member.Type)
			p.embeds[name] = append(p.embeds[name], embedded)
		}
	}
}

// typeName returns the named type in an expression such as *chain.Map[K, V]. The name is empty if there is none.
func typeName(file *ast.File, expr ast.Expr) typeRef {
	switch expr := expr.(type) {
	case *ast.Ident:
		return typeRef{file: file, name: expr.Name}
	case *ast.SelectorExpr:
		return typeRef{file: file, qualifier: typeName(file, expr.X).name, name: expr.Sel.Name}
	case *ast.StarExpr:
		return typeName(file, expr.X)
	case *ast.IndexExpr:
		return typeName(file, expr.X)
	case *ast.IndexListExpr:
		return typeName(file, expr.X)
	}
	return typeRef{}
}

// declares reports whether p declares a name such as {"Store", "Tip"}, directly or through embedded types, aliases and
// the types of fields. An empty name stands for the package itself. p may be nil.
func (t *tree) declares(p *pkg, names []string) bool {
	type query struct {
		p    *pkg
		name string
	}
	seen := map[query]bool{} // types may embed each other through pointers
	var search func(p *pkg, names []string) bool
	search = func(p *pkg, names []string) bool {
		name := strings.Join(names, ".")
		if p == nil || seen[query{p, name}] {
			return false
		}
		if name == "" || p.declared[name] {
			return true
		}
		seen[query{p, name}] = true
		for i := 1; i < len(names); i++ {
			for _, ref := range p.embeds[strings.Join(names[:i], ".")] {
				owner := p
				if ref.qualifier != "" {
					owner = t.load(p.dir, t.importedAs(ref.file, ref.qualifier))
				}
				if search(owner, append([]string{ref.name}, names[i:]...)) {
					return true
				}
			}
		}
		return false
	}
	return search(p, names)
}

// importedAs returns the path of the package that a file imports under a name, or "" if there is none.
func (t *tree) importedAs(file *ast.File, name string) string {
	for _, spec := range file.Imports {
		importPath := strings.Trim(spec.Path.Value, `"`)
		if spec.Name != nil && spec.Name.Name == name || spec.Name == nil && t.packageName(importPath) == name {
			return importPath
		}
	}
	return ""
}

// packageName returns the name of the package with an import path. It guesses the names of external packages from
// paths such as "example.com/go-name/v2", because asking the go command for each of them would be slow.
func (t *tree) packageName(importPath string) string {
	if p := t.byPath[importPath]; p != nil {
		return p.name
	}
	dir, name := path.Split(importPath)
	if majorVersion.MatchString(name) {
		name = path.Base(dir)
	}
	name, _, _ = strings.Cut(name, ".")
	return strings.TrimSuffix(strings.TrimPrefix(name, "go-"), "-go")
}

// declaredExternally reports whether another module or the standard library declares a qualified name. The qualifier is
// an import path, such as "time" or "net/http", or the name under which any of our files imports a package.
func (t *tree) declaredExternally(from, qualifier string, names []string) bool {
	for _, p := range t.packages {
		for _, file := range p.files {
			if t.declares(t.load(p.dir, t.importedAs(file, qualifier)), names) {
				return true
			}
		}
	}
	return t.declares(t.load(from, qualifier), names)
}

// load returns the package with an import path, or nil if there is none. It asks the go command where an external
// package is, according to the module that contains the directory from.
func (t *tree) load(from, importPath string) *pkg {
	if p, ok := t.byPath[importPath]; ok || importPath == "" {
		return p
	}
	var stderr bytes.Buffer
	format := fmt.Sprintf("{{if eq .ImportPath %q}}{{.Dir}}{{end}}", importPath) // "cmd" and "all" are patterns
	list := exec.CommandContext(context.Background(), "go", "list", "-e", "-find", "-f", format, importPath)
	list.Dir, list.Stderr = from, &stderr
	out, err := list.Output()
	dir := strings.TrimSpace(string(out))
	t.byPath[importPath] = nil
	if err == nil && dir != "" {
		t.byPath[importPath], err = t.parseDir(dir, importPath)
	}
	if err != nil {
		t.importErr = cmp.Or(t.importErr, fmt.Errorf("load package %s: %w\n%s", importPath, err, &stderr))
	}
	return t.byPath[importPath]
}
