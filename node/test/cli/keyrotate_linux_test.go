package cli

import (
	"crypto/ed25519"
	"encoding/hex"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// A processor key can be granted by a root key that baton never sees. openssl stands in for an HSM.
func TestGrantWithExternalSignature(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs openssl")
	}
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	openssl := func(args ...string) []byte {
		cmd := exec.CommandContext(t.Context(), "openssl", args...)
		cmd.Dir = dir
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("openssl %v: %v", args, err)
		}
		return out
	}
	openssl("genpkey", "-algorithm", "ed25519", "-out", "root.pem")
	der := openssl("pkey", "-in", "root.pem", "-pubout", "-outform", "DER")
	mustSucceed(t, "init", "--nodes", "1", "--hosts", clitest.UniqueHost(), "--out", file("c"),
		"--root-key", hex.EncodeToString(der[len(der)-ed25519.PublicKeySize:]))
	conf, request := file("c/node1/config.json"), file("request.json")
	defer start(t, conf).wait(t)
	awaitOutput(t, []string{"key", "rotate-processor", "--config", conf, "--request", request}, "exit 0")
	mustSucceed(t, "key", "grant", "--bytes", file("message"), request)

	openssl("dgst", "-sha256", "-binary", "-out", "digest", "message")
	openssl("pkeyutl", "-sign", "-rawin", "-inkey", "root.pem", "-in", "digest", "-out", "of-digest")
	for _, wrong := range []string{"of-digest", "digest"} {
		clitest.MustContain(t, mustFail(t, "key", "grant", "--signature", file(wrong), request), "matches no root key")
	}

	openssl("pkeyutl", "-sign", "-rawin", "-inkey", "root.pem", "-in", "message", "-out", "signature")
	for range 2 {
		clitest.MustContain(t, mustSucceed(t, "key", "grant", "--signature", file("signature"), request), "request.json: 1")
	}
	awaitOutput(t, []string{"key", "rotate-processor", "--config", conf, "--grant", request}, "granted by the root key")
}
