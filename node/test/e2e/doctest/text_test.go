// Package doctest checks the links, names and commands in all of the repository's documents. The commands in the
// operator guides need several machines, so node/test/lab tests those instead.
package doctest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// repository is the repository root. All other paths are relative to it.
const repository = "../../../.."

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(path.Join(repository, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// findAll returns the matches of a pattern in a file. It fails the test if there are none.
func findAll(t *testing.T, file, pattern string) [][]string {
	t.Helper()
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(read(t, file), -1)
	if len(matches) == 0 {
		t.Fatalf("%s has nothing like %s", file, pattern)
	}
	return matches
}

// files returns the repository's files whose names end with suffix, except in generated directories.
func files(t *testing.T, suffix string) (out []string) {
	t.Helper()
	generated := []string{".git", "bin", "dist", "chaos-report", "node_modules", "testdata"}
	err := fs.WalkDir(os.DirFS(repository), ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(generated, d.Name()):
			return fs.SkipDir
		case strings.HasSuffix(file, suffix):
			out = append(out, file)
		}
		return nil
	})
	if err != nil || len(out) == 0 {
		t.Fatalf("%d files *%s: %v", len(out), suffix, err)
	}
	return out
}

// hasAnchor reports whether a page contains the given anchor, either as a heading or as an HTML element.
func hasAnchor(t *testing.T, page, anchor string) bool {
	t.Helper()
	if strings.Contains(read(t, page), `<a id="`+anchor+`">`) {
		return true
	}
	punctuation := regexp.MustCompile(`[^\w -]`)
	return slices.ContainsFunc(findAll(t, page, `(?m)^#+ (.*)`), func(heading []string) bool {
		words := punctuation.ReplaceAllString(strings.ToLower(heading[1]), "")
		return strings.ReplaceAll(words, " ", "-") == anchor
	})
}

// Every link within the repository must point to an existing file, and its anchor, if any, to an existing heading.
func TestLinks(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^():#"\s]*)(?:#([^)]+))?\)`) // no quotes, to skip code like NewMap[K, V]("name")
	for _, file := range files(t, ".md") {
		for _, m := range link.FindAllStringSubmatch(read(t, file), -1) {
			target := file
			if m[1] != "" {
				target = path.Join(path.Dir(file), m[1])
			}
			if _, err := os.Stat(path.Join(repository, target)); err != nil {
				t.Errorf("%s: %v", file, err)
			} else if m[2] != "" && !hasAnchor(t, target, m[2]) {
				t.Errorf("%s: %s has no heading %s", file, target, m[2])
			}
		}
	}
}

// Every page that a message, comment, alert, playbook or unit names must exist, and so must its anchor, if any.
func TestNamedPagesExist(t *testing.T) {
	// The prefixes are those of the repository's URL and of the guides in the Debian packages.
	name := regexp.MustCompile(`(?:https://\S+/blob/main/|/usr/share/doc/[\w-]+/)?([\w./-]*\w\.md)\b(?:#([\w-]+))?`)
	for _, suffix := range []string{".go", ".ts", ".py", ".yml", ".service", ".timer"} {
		for _, file := range files(t, suffix) {
			if strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, ".github/") {
				continue
			}
			for _, m := range name.FindAllStringSubmatch(read(t, file), -1) {
				if page := findPage(file, m[1]); page == "" {
					t.Errorf("%s: there is no page %s", file, m[1])
				} else if m[2] != "" && !hasAnchor(t, page, m[2]) {
					t.Errorf("%s: %s has no heading %s", file, page, m[2])
				}
			}
		}
	}
}

// A comment that cites a rule, such as "internals/keys.md K5" or "PROTOCOL R12", must name the page that states it.
func TestCitedRulesExist(t *testing.T) {
	citation := regexp.MustCompile(`(PROTOCOL|internals/\w+\.md)(?:\s|//)+([A-Z]\d+)`)
	protocols := read(t, "raftify/PROTOCOL.md") + read(t, "node/modules/bridge/PROTOCOL.md")
	for _, file := range files(t, ".go") {
		for _, m := range citation.FindAllStringSubmatch(read(t, file), -1) {
			text := protocols
			if m[1] != "PROTOCOL" {
				text = read(t, "node/docs/"+m[1])
			}
			if !strings.Contains(text, "**"+m[2]+" ") {
				t.Errorf("%s: %s does not state the rule %s", file, m[1], m[2])
			}
		}
	}
}

// findPage returns the path of the page that a source file calls name, or "" if there is none. The name is relative to
// the file's directory or one of its parents, or to a directory whose guides the Debian package installs.
func findPage(file, name string) string {
	var dirs []string
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		dirs = append(dirs, dir)
	}
	for _, dir := range append(dirs, ".", "node/docs", "node/modules") {
		if _, err := os.Stat(path.Join(repository, dir, name)); err == nil {
			return path.Join(dir, name)
		}
	}
	return ""
}

// Every test and make target that a document mentions must exist.
func TestNamesExist(t *testing.T) {
	var tests strings.Builder
	for _, file := range files(t, "_test.go") {
		for line := range strings.Lines(read(t, file)) {
			if strings.Contains(line, "func Test") {
				tests.WriteString(line)
			}
		}
	}
	var targets []string
	for _, rule := range regexp.MustCompile(`(?m)^([a-z][a-z0-9 -]*):`).FindAllStringSubmatch(read(t, "Makefile"), -1) {
		targets = append(targets, strings.Fields(rule[1])...)
	}
	name := regexp.MustCompile("`(?:(Test\\w+)[`/]|make\\s([a-z0-9\\s-]+))")
	for _, file := range files(t, ".md") {
		for _, m := range name.FindAllStringSubmatch(read(t, file), -1) {
			if m[1] != "" && !strings.Contains(tests.String(), "func "+m[1]+"(") {
				t.Errorf("%s: there is no test %s", file, m[1])
			}
			for target := range strings.FieldsSeq(m[2]) {
				if !slices.Contains(targets, target) {
					t.Errorf("%s: make has no target %s", file, target)
				}
			}
		}
	}
}
