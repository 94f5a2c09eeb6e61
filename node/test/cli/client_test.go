package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestClientTypeScript(t *testing.T) {
	dir, _ := cluster(t, "--chain-id", "typed")
	out := t.TempDir()
	file := filepath.Join(out, "index.ts")
	mustSucceed(t, "client", "typescript", "--out", out)
	mustSucceed(t, "client", "typescript", "--out", out, "--genesis", filepath.Join(dir, "genesis.json"))
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, string(text), `"chain_id": "typed"`, "transfer: {", "amount: Amount;")
	if err := os.WriteFile(file, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "client", "typescript", "--out", out), "not a generated file")
}

func TestDryRunSendsNoSignature(t *testing.T) {
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.URL.RequestURI() != "/v1/transactions?dry_run=1" || strings.Contains(string(body), "signature") {
			t.Errorf("%s: %s", r.URL, body)
		}
		clitest.Reply(t, w, 200, api.DryRun{
			Height: 7, Events: `[{"type":"sold","fields":{"n":1}}]`,
			Balances: []api.BalanceChange{{Asset: "gold", Before: "9", After: "4"}},
		})
	})
	key, _ := newKeyFile(t)
	saved := filepath.Join(t.TempDir(), "tx.json")
	send := []string{
		"tx", "send", "--api", url, "--key", key, "--chain-id", "c", "--genesis", strings.Repeat("11", 32),
		"--nonce", "0", "--message", `{"type":"x"}`,
	}
	mustSucceed(t, append(send, "--save", saved)...)
	other, _ := newKeyFile(t)
	for _, args := range [][]string{send, {"tx", "cosign", saved, "--api", url, "--key", other}} {
		code, stdout, stderr := execute(t, batonProgram(), append(args, "--dry-run")...)
		if code != 0 {
			t.Fatal(stderr)
		}
		clitest.MustContain(t, stdout, "not sent", "block 7", `sold {"n":1}`, "gold: 9 -> 4")
	}
}
