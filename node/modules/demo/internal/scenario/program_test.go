package scenario_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	_ "github.com/baton-ha/baton/node/modules/demo"
)

// asBaton is set in the environment of processes that must run as baton.
const asBaton = "TEST_AS_BATON"

// TestMain lets the test binary run as baton. The tests start it as the nodes and as the demo.
func TestMain(m *testing.M) {
	if os.Getenv(asBaton) != "" {
		cli.Main("baton", chain.Ledger())
	}
	if err := os.Setenv(asBaton, "1"); err != nil {
		panic(err)
	}
	// Under the race detector, each process would sleep for a second before it exits.
	if err := os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")); err != nil {
		panic(err)
	}
	m.Run()
}

// The demo shares its load generator and its audit with the simulations, but must not link the simulators into the
// binary.
func TestProgramHasNoSimulator(t *testing.T) {
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "../../../../../cmd/baton").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, list)
	}
	for _, name := range []string{"raftifytest", "sim/protocol", "sim", "simulated", "histories", "porcupine"} {
		if strings.Contains(string(list), "/"+name+"\n") {
			t.Errorf("the program imports %s", name)
		}
	}
}
