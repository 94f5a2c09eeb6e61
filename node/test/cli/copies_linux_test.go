package cli

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/localnet"
)

// Two data directories are replaced while the backfills are slow, so that only node3 stores the oldest blocks. The
// commands must refuse each step that drops a copy, unless overridden, but must not hold up a restart.
func TestCommandsCountCopies(t *testing.T) {
	const blocks, messageBytes = 500, 60_000 // several minutes of backfill at slowRate
	const slowRate = "65536"
	c := newOopsCluster(t, 0, 0)
	node1, node2, node3 := c.processors[0], c.processors[1], c.processors[2]
	on := func(n *localnet.Node, command string) []string {
		return append(strings.Fields(command), "--config", n.Config)
	}
	stop := func(n *localnet.Node) {
		_, err := n.Terminate(t.Context(), waitTimeout)
		c.ok(err)
	}
	setRate := func(rate string) {
		for _, n := range c.processors {
			c.command(n, "config", "set", "sync.rate", rate)
			c.command(n, "reload")
		}
	}
	for _, n := range c.processors {
		c.command(n, "config", "set", "state.checkpoint_blocks", "50")
		stop(n)
		c.ok(n.Start())
		c.command(n, "check", "--voter", n.ID)
	}
	for range blocks {
		noise := make([]byte, messageBytes/2) // the sync protocol would compress repeated text
		_, _ = rand.Read(noise)               // never fails
		c.do(hex.EncodeToString(noise))
	}
	setRate(slowRate)
	t.Setenv("BATON_SYNC_MODE", fmt.Sprint("from:", blocks)) // never replay the chain instead

	c.command(node1, "check", "--wipe", "node1")
	stop(node1)
	c.command(node1, "reinit", "--delete")
	c.ok(node1.Start())
	c.shows(`(?s)^OK: 3 of 3 voters, 1 more may fail.*node1 \S+ is backfilling`)

	const refusal = "have 1 of 2 copies (only node3)"
	refuses := func(n *localnet.Node, command string) {
		c.await(command+" is refused", func() (bool, error) { // an election may cause a different refusal
			code, stdout, stderr := clitest.Run(t, c.program, on(n, command)...)
			if code == 0 {
				t.Fatalf("%s succeeds: %s", command, stdout)
			}
			if !strings.Contains(stderr, refusal) {
				return false, errors.New(stderr)
			}
			return true, nil
		})
	}
	refuses(node2, "check --wipe node2")
	refuses(node3, "member remove --id node2")
	refuses(node3, "member replace --force --id node2 --host 127.0.0.1:1 --out "+t.TempDir())
	stop(node2)
	refuses(node2, "reinit --delete")
	c.command(node2, "reinit", "--delete", "--allow-fewer-copies")
	c.ok(node2.Start())

	c.shows(`^WARNING: 3 of 3 voters, 1 more may stop, no disk may be lost`)
	clitest.MustContain(t, clitest.MustSucceed(t, c.program, on(node2, "status --wait 1m")...), refusal)
	if code, _, _ := clitest.Run(t, c.program, on(node2, "status")...); code == 0 {
		t.Error("status without --wait exits with status 0 on a warning")
	}
	c.command(node3, "check", "--stop", "node3")

	setRate("0")
	c.command(node3, "check", "--wipe", "node3", "--wait", "1m")
	c.shows(`^OK: 3 of 3 voters, 1 more may fail`)
}
