package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// writeReplica writes the config of a replica that follows the processor on host, and returns its path. dir is the
// cluster's directory, and own is the replica's host.
func writeReplica(t *testing.T, dir, host, own string) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{
		"id": "replica1", "roles": []string{"api"}, "genesis_file": filepath.Join(dir, "genesis.json"),
		"upstream": []string{at(host)},
		"sync":     map[string]any{"sources": []string{"http://" + host + ":7003"}},
		"api":      map[string]any{"listen": own + ":7002"},
	})
	path := filepath.Join(t.TempDir(), "config.json")
	if err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRunReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))
	host, own := clitest.UniqueHost(), clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund", pub+"=100")
	t.Setenv("BATON_SYNC_LISTEN", host+":7003")
	processor := start(t, conf)
	clitest.MustContain(t, mustSucceed(t, "tx", "transfer", "--api", at(host), "--key", me, "--to", receiver, "--amount", "30"),
		"block 1")

	t.Setenv("BATON_SYNC_LISTEN", "")
	replicaConf := writeReplica(t, dir, host, own)
	clitest.MustContain(t, mustSucceed(t, "config", "check", "--config", replicaConf), "replica replica1")
	replica := start(t, replicaConf)
	clitest.MustContain(t, mustSucceed(t, "tx", "transfer", "--api", at(own), "--key", me, "--to", receiver, "--amount", "5"),
		"block 2")
	clitest.MustContain(t, mustSucceed(t, "block", "show", "latest", "--config", replicaConf), "(verified)", receiver)
	limit, status := time.Now().Add(time.Minute), ""
	// The replica's view of the members may be slightly out of date.
	for !strings.Contains(status, "leader 2") && time.Now().Before(limit) {
		status = words(mustSucceed(t, "status", "--config", replicaConf, "--wait", "1m"))
	}
	clitest.MustContain(t, status, "* node1", "leader 2")
	clitest.MustContain(t, mustFail(t, "leader", "transfer", "--config", replicaConf), "not a member")

	text, err := os.ReadFile(replicaConf)
	if err == nil {
		err = os.WriteFile(replicaConf,
			[]byte(strings.Replace(string(text), `"id"`, `"log":{"level":"debug"},"id"`, 1)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustSucceed(t, "reload", "--config", replicaConf), "changed: log.level")
	for name, r := range map[string]*running{"replica": replica, "processor": processor} {
		if code, log := r.wait(t); code != 0 {
			t.Errorf("%s: status %d, log:\n%s", name, code, log)
		}
	}
}

func TestReplicaNamesItsConnectionError(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()
	host := clitest.UniqueHost()
	dir, _ := cluster(t, "--nodes", "1", "--hosts", host)
	for cause, upstream := range map[string]string{
		"connection refused": at(host),
		"x509":               secure.URL,
		"use https://":       strings.Replace(secure.URL, "https:", "http:", 1),
	} {
		t.Setenv("BATON_UPSTREAM", upstream)
		conf := writeReplica(t, dir, host, clitest.UniqueHost())
		replica := start(t, conf)
		for _, command := range []string{"status", "doctor"} {
			for limit := time.Now().Add(time.Minute); ; <-time.After(100 * time.Millisecond) {
				status, stdout, stderr := clitest.Run(t, batonProgram(), command, "--config", conf)
				_, lastError, _ := strings.Cut(words(stdout), "last error")
				if status == 2 && strings.Contains(lastError, cause) {
					break
				}
				if time.Now().After(limit) {
					t.Fatalf("%s does not report %q: status %d, %s%s", command, cause, status, stdout, stderr)
				}
			}
		}
		replica.wait(t)
	}
}
