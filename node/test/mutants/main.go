// Command mutants prepares the mutation tests. It copies production source files, inserts switches that disable
// individual rules, and writes an overlay file for `go test -overlay`. This keeps the switches out of the production
// code. Run it from the repository root:
//
//	go run ./node/test/mutants bin/_mutants [OVERLAY...]
//	go test -tags faults -overlay bin/_mutants/overlay.json -run Mutation ./node/test/sim/protocol
//
// Any OVERLAY files are merged into the output, because go accepts only one overlay. A single build contains all
// switches, and a test chooses the rules to disable by calling a Break method. The copies preserve the original line
// numbers.
//
// # Tables
//
// The file tables/PACKAGE.txt defines a package's mutants:
//
//	rule FaultNoQuorumCheck R18-quorum: the leader does not check its quorum
//		in     Core.lostQuorum
//		first  return false
//
// A rule line gives the name of the Go constant, the name used on command lines, and a description. The directives
// below it take effect while the rule is disabled. Directives above the first rule always take effect.
//
//	in NAME [via X]  Select a function, method or struct in any file of the package.
//	                 The switch is X.broken(rule); X defaults to the receiver.
//	true EXPR        Force the expression to true.
//	false EXPR       Force the expression to false.
//	nil EXPR         Replace an expression of type error, such as f.Sync(), with nil.
//	skip STMT        Skip the statement.
//	first CODE       Run the code at the start of the function.
//	before STMT      Run the code in the following "do" lines before the statement.
//	after STMT       Run the code in the following "do" lines after the statement.
//	field FIELD      Add a field to the struct.
//
// EXPR is a complete expression, and STMT is a prefix of a statement. White space is ignored. Each must match exactly
// once; otherwise the command fails, and so does `make test`. Lines that start with # are comments.
//
// The Go code after the line "-- go --" becomes the package's mutants.go. If the table contains rules, this code must
// declare the type Fault. The command then adds the constants and the type faults, a slice with a broken method.
//
// # Mutants for ordinary tests
//
// A rule needs a mutation test that calls Break, which lets it break individual nodes and name the invariant that
// fails. To show only that an ordinary test notices a defect, declare a mutant, and list the tests that must fail:
//
//	mutant filestore-sync: the state file is not synced
//		in     FileStore.Save
//		nil    f.Sync()
//		test   raftify/driver TestPowerFailure
//
// Setting BATON_MUTANT=filestore-sync enables this mutant in a process and its children. The flag -test runs the tests
// of the mutants whose names match a regular expression. Each test must pass without its mutant, and fail with it:
//
//	go run ./node/test/mutants -test filestore bin/_mutants
//
// Write "slow" instead of "test" if the test takes more than a few seconds to pass or to fail. `make mutation-test`
// omits such tests, and `make test-release PART=mutants` includes them.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
)

const tablesDir = "node/test/mutants/tables"

func main() {
	pattern := flag.String("test", "", "run the tests of the mutants whose names match this `regexp`")
	slow := flag.Bool("slow", false, "with -test, also run the slow tests")
	flag.Parse()
	if flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: mutants [-test REGEXP [-slow]] DIR [OVERLAY...]")
		os.Exit(2)
	}
	files, mutants, err := mutateAll(os.DirFS("."))
	if err == nil {
		err = write(files, flag.Arg(0), flag.Args()[1:])
	}
	if err == nil && *pattern != "" {
		err = testMutants(os.Stdout, mutants, *pattern, *slow, flag.Arg(0))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// mutateAll applies all tables in a repository. It returns the contents of the modified and new files, keyed by path,
// and the mutants that the tables declare.
func mutateAll(repo fs.FS) (map[string]string, []mutant, error) {
	files := map[string]string{}
	var mutants []mutant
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
		mutants = append(mutants, t.mutants...)
		return nil
	})
	return files, mutants, errors.Join(append(problems, err)...)
}

// write writes the files and overlay.json to dir. The overlay uses absolute paths, so that it works for every module.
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
