package main

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
)

// replayScript sends two transactions to a node of the counter, and has `replay` write a test of the second one.
const replayScript = `set -e
bin/counter init --out replayed --nodes 1 --hosts "$1" --base-port 27000
bin/counter run --no-supervise --config replayed/node1/config.json 2>replayed/log &
trap 'kill $! && wait' EXIT
bin/counter key new --out replayed/ann.json
send="bin/counter tx add --api http://$1:27002 --key replayed/ann.json --number"
$send 5
bin/counter replay "$($send 7 | cut -d' ' -f3)" --config replayed/node1/config.json
`

// checkReplay runs the test that `replay` writes. run runs a command in the counter's module, which has its program.
func checkReplay(t *testing.T, run func(name string, args ...string) string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		return // only there the node can have a loopback address of its own
	}
	host := fmt.Sprintf("127.%d.%d.%d", 10+rand.IntN(200), rand.IntN(250), 1+rand.IntN(250))
	if got := run("sh", "-c", replayScript, "sh", host); strings.Contains(got, "note:") {
		t.Errorf("replay prints %s", got)
	}
	source := run("sh", "-c", "cat replay_*_test.go")
	if !strings.Contains(source, `the key "sum" is "\x00\x00\x00\x00\x00\x00\x00\f"`) {
		t.Errorf("the test does not expect the sum 12:\n%s", source)
	}
	t.Log(source)
	if got := run("go", "test", "-mod=mod", "-v", "-run", "Replay"); !strings.Contains(got, "--- PASS: TestReplay_") {
		t.Errorf("the test prints %s", got)
	}
}
