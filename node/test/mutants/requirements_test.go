package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// A test is evidence for a requirement only if it fails when the requirement is broken. REQUIREMENTS.md may therefore
// cite only tests that a mutant named requirement-* lists.
func TestCitedTestsHaveMutants(t *testing.T) {
	_, mutants, err := mutateAll(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	listed := map[test]bool{}
	for _, m := range mutants {
		if !strings.HasPrefix(m.name, "requirement-") {
			continue
		}
		for _, failing := range m.tests {
			name, _, _ := strings.Cut(failing.name, "/") // a failing subtest also fails its parent
			listed[test{dir: failing.dir, name: name}] = true
		}
	}

	page, err := os.ReadFile("../../docs/REQUIREMENTS.md")
	if err != nil {
		t.Fatal(err)
	}
	citation := regexp.MustCompile("(Test[A-Z]\\w*)(?:`\\s+in\\s+`([^`]+)`)?")
	citations := citation.FindAllStringSubmatch(string(page), -1)
	if len(citations) == 0 {
		t.Fatal("REQUIREMENTS.md cites no tests")
	}
	for _, c := range citations {
		switch name, dir := c[1], c[2]; {
		case dir == "":
			t.Errorf("REQUIREMENTS.md cites %s without its package: write `%[1]s` in `DIR`", name)
		case !listed[test{dir: dir, name: name}]:
			t.Errorf("REQUIREMENTS.md cites %s in %s, but no mutant named requirement-* lists it", name, dir)
		}
	}
}
