package command

import (
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/api"
)

// testPackage is what a generated test needs of the Go package that it belongs to.
type testPackage struct {
	name    string
	apps    string            // Go expressions for the versions of the application
	imports map[string]string // the paths of all imports of the package, by their names
}

// readTestPackage reads the Go files of a directory. Without apps it takes them from the call of Main.
func readTestPackage(dir, apps string) (*testPackage, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("--dir: %w", err)
	}
	pkg := &testPackage{apps: apps, imports: map[string]string{}}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
			continue
		}
		if err := pkg.readFile(filepath.Join(dir, e.Name())); err != nil {
			return nil, err
		}
	}
	switch {
	case pkg.name == "":
		return nil, fmt.Errorf("%s has no Go files: use --dir with the directory of the program's main function", dir)
	case pkg.apps == "":
		return nil, fmt.Errorf("%s has no call of cli.Main: name the application, as in --app 'New()'", dir)
	}
	return pkg, nil
}

// majorVersion matches the end of an import path that may not be the name of its package.
var majorVersion = regexp.MustCompile(`/v[0-9]+$`)

func (p *testPackage) readFile(name string) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	p.name = file.Name.Name
	for _, spec := range file.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value) // the parser has checked it
		if spec.Name != nil {
			p.imports[spec.Name.Name] = imported
			continue
		}
		p.imports[path.Base(imported)] = imported
		if short := path.Base(majorVersion.ReplaceAllString(imported, "")); p.imports[short] == "" {
			p.imports[short] = imported
		}
	}
	for node := range ast.Preorder(file) {
		call, ok := node.(*ast.CallExpr)
		if !ok || p.apps != "" {
			continue
		}
		if i := p.firstApp(call.Fun); i > 0 && i < len(call.Args) {
			p.apps = strings.Trim(string(text[call.Args[i].Pos()-file.FileStart:call.Rparen-file.FileStart]), ", \t\n")
		}
	}
	return nil
}

// ownPackage returns the import path of this package.
func ownPackage() string { return reflect.TypeFor[Program]().PkgPath() }

// firstApp returns the index of the first App among the arguments of cli.Main or [Main], and 0 for another function.
func (p *testPackage) firstApp(fun ast.Expr) int {
	selector, ok := fun.(*ast.SelectorExpr)
	if !ok || selector.Sel.Name != "Main" {
		return 0
	}
	return map[string]int{path.Dir(ownPackage()): 1, ownPackage(): 2}[p.imports[qualifier(selector)]]
}

// qualifier returns the name before the dot, "" if there is another expression.
func qualifier(s *ast.SelectorExpr) string {
	if name, ok := s.X.(*ast.Ident); ok {
		return name.Name
	}
	return ""
}

// appImports returns the import lines that the expressions for the application need.
func (p *testPackage) appImports() (lines []string, err error) {
	call, err := parser.ParseExpr("f(" + p.apps + ")")
	if err != nil {
		return nil, fmt.Errorf("--app is %q: want Go expressions, as in --app 'V2(), New()'", p.apps)
	}
	for node := range ast.Preorder(call) {
		s, ok := node.(*ast.SelectorExpr)
		if !ok || p.imports[qualifier(s)] == "" {
			continue
		}
		name := qualifier(s)
		line := strconv.Quote(p.imports[name])
		if name != path.Base(p.imports[name]) {
			line = name + " " + line
		}
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return lines, nil
}

const replayTestSource = `package %[1]s

import (
	"testing"

	%[2]s
)

// Transaction %[3]s
// has index %[4]d in block %[5]d.
func TestReplay_%[6]s(t *testing.T) {
	tx := apptest.Replay(t, %[7]q, %[8]s)

	// The earlier transactions of the block have run. Stop here, and then set a breakpoint in your application.
	// The lines are the effects that the transaction has had on the chain.
	tx.Execute(
%[9]s)
}
`

// replayTest returns the source of the test. All texts of the node are quoted in it.
func (p *testPackage) replayTest(name string, r *api.Replay) ([]byte, error) {
	imports, err := p.appImports()
	if err != nil {
		return nil, err
	}
	imports = append(imports, strconv.Quote(path.Join(ownPackage(), "../../../node/apptest")))
	var effects strings.Builder
	for _, e := range r.Effects {
		fmt.Fprintf(&effects, "%#q,\n", e)
	}
	return format.Source(fmt.Appendf(nil, replayTestSource, p.name, strings.Join(imports, "\n"),
		r.Block.Transactions[r.Index].Hash, r.Index, r.Block.Height, name, replayDataFile(name), p.apps, &effects))
}
