package evmtest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
)

// programs is the directory that contains the binaries built by the tests.
var programs string

func TestMain(m *testing.M) {
	var err error
	if programs, err = os.MkdirTemp("", "evmtest"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(programs) //nolint:errcheck // a temporary directory
	m.Run()
}

// build compiles the program at path, relative to the repository root, and returns the path of the binary. Each program
// is compiled only once.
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

// writeKey writes key to a key file, and returns the file's path.
func writeKey(t *testing.T, key *ethkey.PrivateKey) string {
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
