package cli

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

func mustRemark(t *testing.T, args []string, remarks ...string) string {
	t.Helper()
	return clitest.MustRemark(t, batonProgram(), args, remarks...)
}

func TestRemarksGoToStderr(t *testing.T) {
	t.Chdir(t.TempDir())
	const conf = " --config c/node1/config.json"
	for _, tt := range []struct{ command, stdout, remark string }{
		{
			"init --out c --chain-id test --hosts " + clitest.UniqueHost(), "c/genesis.json for chain test\n",
			"start the nodes with",
		},
		{"config set log.level warn" + conf, "updated: log.level\n", "run `baton reload`"},
		{"config set election.timeout 2s" + conf, "needs a restart: election.timeout\n", "restart the node"},
	} {
		stdout := mustRemark(t, strings.Fields(tt.command), tt.remark)
		if !strings.HasSuffix(stdout, tt.stdout) || strings.Count(stdout, "\n") != 1 {
			t.Errorf("%s: stdout is %q", tt.command, stdout)
		}
	}
	clitest.ReadJSON(t, mustRemark(t, strings.Fields("init --out d --json"), "safe place offline"), new(any))
}
