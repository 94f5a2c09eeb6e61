package raftify

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// repository is the path of the repository root, relative to this package.
const repository = ".."

var (
	ruleStart  = regexp.MustCompile(`(?m)^(?:\*\*([RTUBFK]\d+(?:\.\d+)?) |- \*\*(I\d+)\*\* )`)
	codeName   = regexp.MustCompile("`([^`\\s]+)`")
	funcInFile = regexp.MustCompile(`(?m)^func (?:\((?:\w+ )?\*?(\w+)(?:\[[^\]]*\])?\) )?(\w+)[\[(]`)
)

// functions returns the names of the functions and methods ("Type.method") in a Go file, or in all Go files under a
// directory.
func functions(path string) (map[string]bool, error) {
	out := map[string]bool{}
	err := filepath.WalkDir(path, func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == "bin" || d.Name() == "node_modules") {
			return fs.SkipDir // other make targets create and delete files there
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(file, ".go") {
			return err
		}
		src, err := os.ReadFile(file)
		for _, m := range funcInFile.FindAllStringSubmatch(string(src), -1) {
			out[strings.TrimPrefix(m[1]+"."+m[2], ".")] = true
		}
		return err
	})
	return out, err
}

// checkNames returns an error message for each name in a section of PROTOCOL.md that does not exist. A name that ends
// in .go is a file, and a name that ends in a slash is a directory. The function names that follow must be defined in
// that file or directory. Names that start with Test are tests.
func checkNames(part string, tests map[string]bool) (wrong []string) {
	file, inFile := "", map[string]bool{}
	for _, m := range codeName.FindAllStringSubmatch(part, -1) {
		name := m[1]
		switch {
		case strings.HasSuffix(name, ".go"), strings.HasSuffix(name, "/"):
			file = name
			var err error
			if inFile, err = functions(filepath.FromSlash(name)); err != nil {
				if inFile, err = functions(filepath.Join(repository, filepath.FromSlash(name))); err != nil {
					wrong = append(wrong, "no file "+name)
				}
			}
		case strings.HasPrefix(name, "Test"):
			if test, _, _ := strings.Cut(name, "/"); !tests[test] { // node/test/e2e/doctest checks the names of schedules
				wrong = append(wrong, "no test "+name)
			}
		case file != "" && !inFile[name]:
			wrong = append(wrong, fmt.Sprintf("no function %s in %s", name, file))
		}
	}
	return wrong
}

// TestProtocolNamesExist checks that every rule and invariant in the protocol documents refers to its code and tests,
// and that they exist. If a rule has parts, such as R3.1 and R3.2, each part must have its own references.
func TestProtocolNamesExist(t *testing.T) {
	var text []byte
	for _, directory := range []string{
		"raftify", "node/chain", "node/modules/bridge", "node/internal/recovery",
		"node/internal/consensus/keyring", "node/internal/submit",
	} {
		document, err := os.ReadFile(filepath.Join(repository, directory, "PROTOCOL.md"))
		if err != nil {
			t.Fatal(err)
		}
		text = append(append(text, document...), '\n')
	}
	tests, err := functions(repository)
	if err != nil {
		t.Fatal(err)
	}
	starts := ruleStart.FindAllStringSubmatchIndex(string(text), -1)
	// A rule whose title is not recognised shows up as a gap in the numbering.
	numbers := map[string]bool{}
	for _, title := range ruleStart.FindAllString(string(text), -1) {
		numbers[strings.Trim(title, "-* ")] = true
	}
	inSequence := 0
	for _, letter := range "RTUBFKI" {
		for n := 1; n == 1 || numbers[fmt.Sprintf("%c%d", letter, n)]; n++ {
			inSequence++
			for part := 1; numbers[fmt.Sprintf("%c%d.%d", letter, n, part)]; part++ {
				inSequence++
			}
		}
	}
	if inSequence != len(starts) {
		t.Errorf("a number is missing or used twice: %d titles, %d in sequence", len(starts), inSequence)
	}
	for _, at := range starts {
		if at[2] >= 0 && numbers[string(text[at[2]:at[3]])+".1"] { // the introduction of a rule with parts
			continue
		}
		part, _, _ := strings.Cut(string(text[at[0]:]), "\n\n")
		labels := []string{"*Code:*", "*Tests:*", "*Mutation:*"}
		if at[4] >= 0 { // an invariant
			part, _, _ = strings.Cut(part[1:], "\n- ")
			labels = []string{"*Checker:*"}
		}
		title, _, _ := strings.Cut(part, "\n")
		_, names, ok := strings.Cut(part, labels[0])
		for _, label := range labels {
			ok = ok && strings.Contains(part, label)
		}
		if !ok || !codeName.MatchString(names) {
			t.Errorf("%s: %v are missing", title, labels)
		}
		for _, w := range checkNames(names, tests) {
			t.Errorf("%s: %s", title, w)
		}
	}
}

// TestProtocolCheckCanFail verifies that checkNames detects names that do not exist.
func TestProtocolCheckCanFail(t *testing.T) {
	tests := map[string]bool{"TestA": true}
	if wrong := checkNames(
		"`core/vote.go` `Core.stepVote`, `newer`; `driver/loop.go` `Node.Fail`; `none.go`. `TestA`, `TestB`",
		tests); len(wrong) != 3 {
		t.Errorf("found %q", wrong)
	}
}
