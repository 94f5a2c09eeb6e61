package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestGenesisErrorsNameTheirPlace(t *testing.T) {
	dir, conf := cluster(t, "--nodes", "1")
	genesis := filepath.Join(dir, "genesis.json")
	check := func(want ...string) {
		t.Helper()
		got := mustFail(t, "config", "check", "--local", "--config", conf)
		clitest.MustContain(t, got, want...)
		if len(got) > 2000 {
			t.Errorf("the error has %d bytes", len(got))
		}
	}
	edit(t, genesis, func(file map[string]any) {
		for i := range 1000 {
			section(file, "balances")[fmt.Sprintf("%064x", 1000+i)] = map[string]string{}
		}
	})
	check(fmt.Sprintf("balances.%064x is empty", 1000), "990 more problems")

	edit(t, genesis, func(file map[string]any) { delete(file, "chain_id") })
	check("chain_id")
	if got := mustFail(t, "config", "check", "--local", "--config", conf); strings.Contains(got, "root:") {
		t.Errorf("the error blames another section: %s", got)
	}

	if err := os.WriteFile(genesis, []byte("{\r\n\"chain_id\": \"a\",\r\n}\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("line 3")
}

func TestLongErrorListIsCutOff(t *testing.T) {
	args := []string{"init", "--out", t.TempDir()}
	for i := range 100 {
		args = append(args, "--fund", fmt.Sprintf("%064x=0", i))
	}
	clitest.MustContain(t, mustFail(t, args...), fmt.Sprintf("--fund %064x", 9), "and 90 more problems")
}
