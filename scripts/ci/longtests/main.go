// Command longtests prints a pattern for `go test -run` that selects the tests that -short skips or shortens, so that
// CI does not repeat the remaining tests. Its arguments are package directories:
//
//	go test -run "$(go run ./scripts/ci/longtests raftify config)" ./raftify ./config
//
// With -shards N, it divides the tests among N patterns, and prints one per line.
//
// A test is selected if it refers to testing.Short, directly or through other declarations in the package's test files.
// References are matched by name alone, which may select a few more tests than necessary.
package main

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

func main() {
	shards := flag.Int("shards", 1, "number of patterns to print")
	flag.Parse()
	var all []string
	for _, dir := range flag.Args() {
		tests, err := longTests(os.DirFS(dir))
		if err != nil {
			fmt.Fprintf(os.Stderr, "longtests: %s: %v\n", dir, err)
			os.Exit(1)
		}
		all = append(all, tests...)
	}
	fmt.Println(strings.Join(patterns(all, *shards), "\n"))
}

// patterns divides tests among n patterns. It deals them out in turn, because similar names take similar times.
func patterns(tests []string, n int) []string {
	shards := make([][]string, n)
	for i, test := range tests {
		shards[i%n] = append(shards[i%n], test)
	}
	var out []string
	for _, shard := range shards {
		out = append(out, "^("+strings.Join(shard, "|")+")$")
	}
	return out
}

// longTests returns the sorted names of the tests in dir that depend on testing.Short.
func longTests(dir fs.FS) ([]string, error) {
	usedBy, err := readReferences(dir)
	if err != nil {
		return nil, err
	}
	names := []string{"Short"}
	for i := 0; i < len(names); i++ {
		for _, user := range usedBy[names[i]] {
			if !slices.Contains(names, user) {
				names = append(names, user)
			}
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !testName.MatchString(name) })
	slices.Sort(names)
	return names, nil
}

// readReferences maps each identifier in the test files of dir to the top-level functions and variables that use it.
func readReferences(dir fs.FS) (map[string][]string, error) {
	files, err := fs.Glob(dir, "*_test.go")
	if err != nil {
		return nil, err
	}
	usedBy := map[string][]string{}
	record := func(user string, decl ast.Node) {
		for node := range ast.Preorder(decl) {
			if id, ok := node.(*ast.Ident); ok && id.Name != "_" {
				usedBy[id.Name] = append(usedBy[id.Name], user)
			}
		}
		if testName.MatchString(user) { // every test depends on the package's setup
			usedBy["TestMain"] = append(usedBy["TestMain"], user)
			usedBy["init"] = append(usedBy["init"], user)
		}
	}
	for _, name := range files {
		source, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch decl := node.(type) {
			case *ast.FuncDecl:
				record(decl.Name.Name, decl)
			case *ast.ValueSpec:
				for _, id := range decl.Names {
					record(id.Name, decl)
				}
			default:
				return true
			}
			return false
		})
	}
	return usedBy, nil
}
