package e2e

import (
	"os"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

// asBaton is set in the environment of processes that must run as baton.
const asBaton = "TEST_AS_BATON"

// TestMain lets the test binary run as baton. Nodes that are started this way share the test's build flags, such as the
// race detector or the mutants.
func TestMain(m *testing.M) {
	if os.Getenv(asBaton) != "" {
		cli.Main("baton", chain.Ledger())
	}
	m.Run()
}

// batonEnv returns the environment variables that make the test binary run as baton.
func batonEnv() []string {
	// Under the race detector, each process would sleep for a second before it exits.
	return []string{asBaton + "=1", "GORACE=atexit_sleep_ms=0 " + os.Getenv("GORACE")}
}

// long skips a test under -short.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
}
