package apptest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
)

// zonesEnv is set in the environment of the subprocess that CheckTimeZones starts.
const zonesEnv = "APPTEST_TIME_ZONES"

// CheckTimeZones checks that the application does not depend on the machine's time zone. Call it at the start of a
// test that uses [New], and outside any testing/synctest bubble.
//
// All goroutines of a process share one local time zone, so changing it would disturb other tests. Instead, once the
// test has passed, it runs a second time, alone in a subprocess, where every [Chain] also executes its blocks in two
// other time zones. The test must therefore be repeatable, and must not run goroutines that read the clock, such as the
// nodes of a [Cluster].
func CheckTimeZones(t *testing.T) {
	t.Helper()
	if inZoneSubprocess() {
		return
	}
	t.Cleanup(func() {
		t.Helper()
		if t.Failed() || t.Skipped() {
			return
		}
		if err := runZoneSubprocess(t); err != nil {
			t.Error(err)
		}
	})
}

func inZoneSubprocess() bool { return os.Getenv(zonesEnv) != "" }

// runZoneSubprocess runs only the test t in a new process. If the test fails there, the error contains its output.
func runZoneSubprocess(t *testing.T) error {
	t.Helper()
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the test binary: %w", err)
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	args := []string{"-test.run=" + pattern, "-test.parallel=1", fmt.Sprintf("-test.short=%t", testing.Short())}
	if deadline, ok := t.Deadline(); ok {
		args = append(args, "-test.timeout="+time.Until(deadline).String())
	}
	for _, arg := range os.Args[1:] {
		if !strings.HasPrefix(arg, "-test.") { // a flag that the user's tests define
			args = append(args, arg)
		}
	}
	// The test's context is canceled before its cleanup functions run, so ignore cancellation.
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), binary, args...)
	cmd.Env = append(os.Environ(), zonesEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("the test failed when repeated with other time zones: %w\n%s", err, out)
	}
	if bytes.Contains(out, []byte("testing: warning: no tests to run")) {
		return fmt.Errorf("cannot repeat test %s with other time zones: the test name must be the same in every run",
			t.Name())
	}
	return nil
}

// inOtherZones calls fn once with time.Local set to each of two unusual time zones, and stops at the first error. At
// any instant, at least one of the zones is on a different date than UTC. Only the subprocess may call it.
func inOtherZones(fn func() error) error {
	local := time.Local
	defer func() { time.Local = local }()
	west, east := time.FixedZone("WEST", -(11*60+30)*60), time.FixedZone("EAST", (13*60+45)*60)
	for _, zone := range []*time.Location{west, east} {
		time.Local = zone
		if err := fn(); err != nil {
			return fmt.Errorf("%w (the second execution used a different local time zone)", err)
		}
	}
	return nil
}
