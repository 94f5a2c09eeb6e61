// Command mutants adds the switches for mutation tests to copies of the product's files, and writes the list of the
// copies for `go test -overlay`. The product itself has no switches. Run it at the root of the repository:
//
//	go run ./scripts/mutants bin/_mutants [OVERLAY...]
//	go test -tags faults -overlay bin/_mutants/overlay.json -run Mutation ./node/sim/protocol
//
// The list includes each further OVERLAY, because go accepts only one. One build has all switches, and a test selects
// some with a method Break. The copies keep the line numbers of the product.
//
// # Tables
//
// The file tables/PACKAGE.txt has the mutants of a package:
//
//	rule FaultNoQuorumCheck R18-quorum: the leader does not check its quorum
//		in     Core.lostQuorum
//		first  return false
//
// A rule has the name of its constant, its name on command lines, and a description. The lines below it take effect
// while the rule is switched off. Lines above the first rule always take effect.
//
//	in NAME [via X]  selects a function, method or struct in any file of the package.
//	                 The switch is X.broken(rule); X is the receiver by default.
//	true EXPR        The expression is true.
//	false EXPR       The expression is false.
//	skip STMT        The statement is skipped.
//	first CODE       The code runs at the start of the function.
//	before STMT      The code of the following "do" lines runs before the statement.
//	after STMT       The same after the statement.
//	field FIELD      The struct has a further field.
//
// EXPR is a whole expression, and STMT is the beginning of a statement. White space is ignored. A text that is not
// found exactly once is an error, which `make test` reports too. A line that begins with # is a comment.
//
// The Go code after the line "-- go --" becomes the file mutants.go of the package. If the table has rules, the code
// declares the type Fault, and this command adds the constants and the type faults, a list with the method broken.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
)

const tablesDir = "scripts/mutants/tables"

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: mutants DIR [OVERLAY...]")
		os.Exit(2)
	}
	files, err := mutateAll(os.DirFS("."))
	if err == nil {
		err = write(files, os.Args[1], os.Args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// mutateAll applies all tables of a repository. It returns the changed and the new files by their paths.
func mutateAll(repo fs.FS) (map[string]string, error) {
	files := map[string]string{}
	var problems []error
	err := fs.WalkDir(repo, tablesDir, func(name string, _ fs.DirEntry, err error) error {
		dir, isTable := strings.CutSuffix(strings.TrimPrefix(name, tablesDir+"/"), ".txt")
		if err != nil || !isTable {
			return err
		}
		t, err := readTable(repo, name)
		if err != nil {
			return err
		}
		changed, err := mutate(repo, dir, t)
		problems = append(problems, err)
		maps.Copy(files, changed)
		return nil
	})
	return files, errors.Join(append(problems, err)...)
}

// write writes the files and overlay.json to dir. The paths in the list are absolute, so it serves all modules.
func write(files map[string]string, dir string, others []string) error {
	root, err := os.Getwd()
	if err != nil {
		return err
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(root, dir)
	}
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for _, name := range others {
		list, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(list, &overlay); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	for name, text := range files {
		to := filepath.Join(dir, name)
		overlay.Replace[filepath.Join(root, name)] = to
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(to, []byte(text), 0o644); err != nil {
			return err
		}
	}
	list, err := json.MarshalIndent(overlay, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o644)
}
