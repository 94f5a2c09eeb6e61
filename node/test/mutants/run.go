package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// errSkipped is returned for a test that skips itself, for example because it needs root.
var errSkipped = errors.New("the test was skipped")

// runner runs ordinary tests with and without their mutants, and counts the results.
type runner struct {
	dir string // absolute path of the directory that contains the overlay and the test binaries

	mu                      sync.Mutex
	out                     io.Writer
	passed, failed, skipped int
}

// testMutants checks that every mutant whose name matches pattern makes its tests fail, using the overlay in dir.
func testMutants(out io.Writer, mutants []mutant, pattern string, slow bool, dir string) error {
	selected, err := regexp.Compile(pattern)
	if err != nil {
		return err
	}
	packages := map[string]map[string][]string{} // the mutants' names, by directory and test
	for _, m := range mutants {
		for _, t := range m.tests {
			if !selected.MatchString(m.name) || t.slow && !slow {
				continue
			}
			if packages[t.dir] == nil {
				packages[t.dir] = map[string][]string{}
			}
			packages[t.dir][t.name] = append(packages[t.dir][t.name], m.name)
		}
	}
	if len(packages) == 0 {
		return fmt.Errorf("no mutant with a test matches %q", pattern)
	}

	r := &runner{out: out}
	if r.dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	slots := make(chan struct{}, runtime.GOMAXPROCS(0))
	var wg sync.WaitGroup
	for _, pkg := range slices.Sorted(maps.Keys(packages)) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			r.testPackage(pkg, packages[pkg])
		})
	}
	wg.Wait()
	_, _ = fmt.Fprintf(out, "mutants: %d passed, %d failed, %d skipped\n", r.passed, r.failed, r.skipped)
	if r.failed > 0 {
		return errors.New("not every mutant was detected")
	}
	return nil
}

// testPackage builds a package's tests, and runs each test once without a mutant and once with each of its mutants.
func (r *runner) testPackage(pkg string, mutants map[string][]string) {
	binary := filepath.Join(r.dir, strings.ReplaceAll(pkg, "/", "_")+".test")
	defer func() { _ = os.Remove(binary) }()
	if output, err := r.run(pkg, "", "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", binary); err != nil {
		r.record(pkg, fmt.Errorf("build the tests: %w\n%s", err, output))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(mutants)) {
		args := []string{"-test.v", "-test.timeout=10m", "-test.run=^" + strings.ReplaceAll(name, "/", "$/^") + "$"}
		output, err := r.run(pkg, "", binary, args...)
		if strings.Contains(output, "--- SKIP: "+name+" ") {
			r.record(pkg+" "+name, errSkipped)
			continue
		}
		if err != nil || !strings.Contains(output, "--- PASS: "+name+" ") {
			r.record(pkg+" "+name, fmt.Errorf("the test does not pass without a mutant:\n%s", output))
			continue
		}
		for _, mutant := range mutants[name] {
			var result error
			if _, err := r.run(pkg, mutant, binary, append(args, "-test.failfast")...); err == nil {
				result = fmt.Errorf("the test passes with the mutant %s", mutant)
			}
			r.record(pkg+" "+name, result)
		}
	}
}

// run runs a program in a package's directory, and returns its output. It passes the overlay in GOFLAGS, so that any
// binaries that a test builds contain the mutants too.
func (r *runner) run(pkg, mutant, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(context.Background(), program, args...)
	cmd.Dir = pkg
	flags := fmt.Sprintf("GOFLAGS=%s '-overlay=%s'", os.Getenv("GOFLAGS"), filepath.Join(r.dir, "overlay.json"))
	cmd.Env = append(cmd.Environ(), flags, mutantVariable+"="+mutant)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// record counts a result, and prints it unless it is a success.
func (r *runner) record(subject string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.passed++
	case errors.Is(err, errSkipped):
		r.skipped++
		_, _ = fmt.Fprintf(r.out, "SKIP %s\n", subject)
	default:
		r.failed++
		_, _ = fmt.Fprintf(r.out, "FAIL %s: %v\n", subject, err)
	}
}
