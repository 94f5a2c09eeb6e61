package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// A mutant counts as detected only if its test exists, passes without the mutant, and fails with it.
func TestMutantsMustFailTheirTests(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	repo := fstest.MapFS{
		"go.mod": {Data: []byte("module sample\n")},
		"p/p.go": {Data: []byte(`package p
			import "errors"
			func verify() error { return errors.New("forged") }`)},
		"p/p_test.go": {Data: []byte(`package p
			import "testing"
			func TestStrict(t *testing.T) { if verify() == nil { t.Fail() } }
			func TestLax(t *testing.T) { verify() }
			func TestBroken(t *testing.T) { t.Fail() }
			func TestNeedsRoot(t *testing.T) { t.Skip() }`)},
		tablesDir + "/p.txt": {Data: []byte(`mutant unverified: forgeries are accepted
			in   verify
			nil  errors.New("forged")
			test p TestStrict
			test p TestLax
			test p TestBroken
			test p TestRenamed
			test p TestNeedsRoot
			slow p TestOmitted`)},
	}
	t.Chdir(t.TempDir())
	if err := os.CopyFS(".", repo); err != nil {
		t.Fatal(err)
	}
	files, mutants, err := mutateAll(repo)
	if err != nil {
		t.Fatal(err)
	}
	if err := write(files, "_out", nil); err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	if err := testMutants(&out, mutants, ".", false, "_out"); err == nil {
		t.Error("no error, although a mutant survived")
	}
	for _, want := range []string{
		"FAIL p TestLax: the test passes with the mutant unverified",
		"FAIL p TestBroken: the test does not pass without a mutant",
		"FAIL p TestRenamed: the test does not pass without a mutant",
		"SKIP p TestNeedsRoot",
		"mutants: 1 passed, 3 failed, 1 skipped",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("missing %q in:\n%s", want, &out)
		}
	}
}
