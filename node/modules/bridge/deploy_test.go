package bridge

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// A deployment that ends without a receipt keeps its keys and names its transaction, and a later run uses that contract.
func TestResumeADeployment(t *testing.T) {
	external, err := devchain.New(devchain.Config{})
	noError(t, err)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	rpc := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte("eth_getTransactionReceipt")) {
			interrupt()
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		external.ServeHTTP(w, r)
	})
	dir := cluster(t, "--listeners", "1/1", "--approvers", "1/1", "--submitters", "1")
	deploy := []string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", fundedKey(t, 0), "--asset", "ETH=native",
		"--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none",
	}
	var stderr strings.Builder
	status := batonProgram().Execute(ctx, deploy, io.Discard, &stderr)
	hash := regexp.MustCompile(`0x[0-9a-f]{64}`).FindString(stderr.String())
	if status != 3 || hash == "" || !strings.Contains(stderr.String(), "--deployed-by") {
		t.Fatalf("status %d: %s", status, &stderr)
	}
	deploy = append(deploy, "--deployed-by", hash)
	clitest.MustContain(t, mustFail(t, deploy...), "has not been mined")
	external.Mine()
	clitest.MustContain(t, mustFail(t, append(deploy, "--delay", "1h")...), "different code, keys or settings")
	clitest.MustContain(t, mustSucceed(t, deploy...), "was deployed in block 1")
	// This command compares the keys in the genesis file with those in the contract.
	mustSucceed(t, "bridge", "change", "--genesis", filepath.Join(dir, "genesis.json"), "--rpc", rpc,
		"--out", filepath.Join(t.TempDir(), "change.json"))
	mustSucceed(t, "config", "check", "--config", filepath.Join(dir, "approver1", "config.json"))
}

// If the files cannot be written after a deployment, the error names the transaction from which to resume.
func TestResumeAfterAFailedWrite(t *testing.T) {
	external, err := devchain.New(devchain.Config{})
	noError(t, err)
	dir := cluster(t, "--listeners", "1/1", "--approvers", "1/1", "--submitters", "1")
	obstacle := filepath.Join(dir, "approver1", "config.json")
	rpc := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		external.ServeHTTP(w, r)
		if bytes.Contains(body, []byte("eth_sendRawTransaction")) {
			external.Mine()
			if err := os.Mkdir(obstacle, 0o700); err != nil {
				t.Error(err)
			}
		}
	})
	deploy := []string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", fundedKey(t, 0), "--asset", "ETH=native",
		"--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none",
	}
	failure := mustFail(t, deploy...)
	resume := regexp.MustCompile(`--deployed-by 0x[0-9a-f]{64}`).FindString(failure)
	if resume == "" {
		t.Fatalf("the error does not name the transaction: %s", failure)
	}
	noError(t, os.Remove(obstacle))
	clitest.MustContain(t, mustSucceed(t, append(deploy, strings.Fields(resume)...)...), "was deployed in block 1")
}
