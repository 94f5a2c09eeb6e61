package evmtest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// programs is the directory of the programs that the tests have built.
var programs string

func TestMain(m *testing.M) {
	var err error
	if programs, err = os.MkdirTemp("", "evmtest"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(programs)
	m.Run()
}

// build compiles a program once, and returns the file. Its path begins at the root of the repository.
func build(t *testing.T, path string) string {
	t.Helper()
	file := filepath.Join(programs, strings.TrimSuffix(filepath.Base(path), ".go"))
	if _, err := os.Stat(file); err == nil {
		return file
	}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", file, path)
	cmd.Dir = "../../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", path, err, out)
	}
	return file
}

// writeKey returns a key file.
func writeKey(t *testing.T, key *ethsig.PrivateKey) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{
		"type": "secp256k1", "public_key": chain.EVMAccount(key.Address()), "private_key": hexBytes(key.Bytes()),
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "key.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestDemo runs `baton demo --bridge` on go-ethereum: three processors, three listeners, three approvers and two
// submitters, each in a process of its own. One node of each kind after the other is killed, the leader too. At the
// end, both chains must agree.
func TestDemo(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	dir := t.TempDir()
	baton := build(t, "./cmd/baton")
	keyFile := writeKey(t, gas)
	l := &lab{TB: t, node: startNode(t, Current)}
	l.mining(200*time.Millisecond, func() {
		demo := exec.CommandContext(t.Context(), baton, "demo", "--bridge", "--rpc", l.node.URL, "--payer", keyFile,
			"--duration", "24s")
		demo.Env = append(os.Environ(), "TMPDIR="+dir)
		out, err := demo.CombinedOutput()
		if err != nil {
			t.Errorf("%v", err)
		}
		t.Logf("%s", out)
	})
}
