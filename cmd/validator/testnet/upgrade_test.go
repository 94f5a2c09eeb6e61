//go:build linux

package testnet

import (
	"fmt"
	"maps"
	"syscall"
	"testing"
	"time"
)

// TestUpgrade: the chain gets a new id and is then reset, without a restart of the signer. Each block needs its vote.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	l := newLone(t, t.TempDir())
	listen := "tcp://" + l.ip + ":26659"
	l.edit(t, func(config, chain map[string]any) {
		next := maps.Clone(chain)
		next["chain_id"] = "next-2"
		next["node"] = listen
		config["chains"] = []any{chain, next}
	})
	l.connectTo(t, listen)
	path, genesis := readGenesis(t, l.home)
	publish := func(height int64) {
		genesis["chain_id"] = "next-2"
		genesis["initial_height"] = fmt.Sprint(height)
		genesis["genesis_time"] = time.Now().UTC()
		writeJSON(t, path, genesis)
	}
	begin := func() {
		command(t, l.home, build(t, cometbft), "unsafe-reset-all", "--home", l.home)
		l.startNode(t, listen)
		l.makesBlocks(t)
		t.Log(l.command(t, "status", "--wait", patience.String()))
	}
	stop := func() {
		l.node.end(syscall.SIGKILL)
		l.reports(t, "node_down", "")
	}
	l.command(t, "import", "--force", "--genesis", path)
	begin()

	publish(5_000_001)
	l.command(t, "import", "--genesis", path)
	stop()
	begin()
	l.refuses(t, "genesis_time must be after", "import", "--genesis", path, "--reset")

	publish(1)
	l.refuses(t, "has blocks from before this genesis file", "import", "--genesis", path, "--reset")
	stop()
	publish(1)
	l.refuses(t, "--genesis FILE --reset", "import", "--force", "--genesis", path)
	l.edit(t, func(config, _ map[string]any) { config["chains"].([]any)[1].(map[string]any)["max_silence"] = "1ns" })
	l.command(t, "import", "--force", "--genesis", path, "--reset")
	begin()
}
