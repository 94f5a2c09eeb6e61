// Command gotest runs `go test` with its arguments and reports the result: a line for each package, the output of each
// failed test, each test that was skipped for lack of root or of a tool, and the totals in the last line.
//
//	go run ./scripts/gotest -short ./...
//
// With -shuffle it also names the seed of each failed test. A skip whose reason names a flag, such as "too long for
// -short", is the caller's choice and is not counted.
//
// The exit status is 1 if `go test` failed, or if it ran no test.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		if !errors.Is(err, errFailed) {
			fmt.Fprintln(os.Stderr, "gotest:", err)
		}
		os.Exit(1)
	}
}

// errFailed is returned when the report already shows the failure.
var errFailed = errors.New("tests failed")

func run(args []string) error {
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r := newReport(os.Stdout)
	err = errors.Join(r.read(events), cmd.Wait())
	if err != nil && r.failed == 0 {
		return fmt.Errorf("go test: %w", err)
	}
	return r.finish()
}
