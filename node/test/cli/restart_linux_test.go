package cli

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// Each change leaves node1 running, but would keep it from starting again. Its neighbour must say so.
func TestStatusWarnsOfFailingRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s, other := newSite(t, 3), newSite(t, 3)
	tokens := s.file(0, "tokens.json")
	s.must(os.Rename(s.dir+"/genesis.json", s.file(0, "genesis.json"))) // node1 needs a copy of its own
	s.must(os.WriteFile(s.dir+"/genesis.json", s.readFile(s.file(0, "genesis.json")), 0o644))
	s.set(0, "genesis_file", "genesis.json")
	s.start()
	s.pay()
	withKey := func(section string, value any) []byte {
		var cfg map[string]any
		s.must(json.Unmarshal(s.readFile(s.file(0, "config.json")), &cfg))
		cfg[section] = value
		data, err := json.Marshal(cfg)
		s.must(err)
		return data
	}
	listen := strings.TrimPrefix(at(s.hosts[0]), "http://")
	for _, change := range []struct {
		file    string
		content []byte
		want    string
	}{
		{"config.json", withKey("log", map[string]string{"level": "warning"}), "log.level"},
		{"config.json", withKey("api", map[string]string{"listen": listen, "auth": tokens}), filepath.Base(tokens)},
		{
			"config.json", withKey("api", map[string]string{"listen": listen, "tls_cert": "a.crt", "tls_key": "a.key"}),
			"api.tls_cert",
		},
		{
			"config.json", withKey("sync", map[string]any{"pin": map[string]any{"height": 1, "hash": receiver}}),
			"contradicts the trusted block",
		},
		{"keys/node.json", other.readFile(other.file(0, "keys/node.json")), "but peers lists"},
		{"keys/processor.json", other.readFile(other.file(0, "keys/processor.json")), "but the chain's key is"},
		{"node1.peers.json", []byte("{"), "node1.peers.json"},
		{"genesis.json", other.readFile(other.dir + "/genesis.json"), "the stored genesis hash is"},
	} {
		awaitOutput(t, s.on(1, "status"), "OK: 3 of 3", "exit 0")
		path := s.file(0, change.file)
		good := s.readFile(path)
		s.must(os.WriteFile(path, change.content, 0o600))
		awaitOutput(t, s.on(1, "status"), "WARNING: 3 of 3", "the node would fail to restart", change.want, "exit 1")
		awaitOutput(t, s.on(1, "check --stop node1"), "the node would fail to restart", "exit 1")
		awaitOutput(t, s.on(1, "check --stop node2"), "exit 0")
		if status, _ := s.get(0, "/readyz"); status != http.StatusOK {
			t.Errorf("%s: /readyz returned %d, want 200", change.want, status)
		}
		_, metrics := s.get(0, "/metrics")
		clitest.MustContain(t, metrics, `baton_health{reason="cannot_restart"} 1`)
		s.must(os.WriteFile(path, good, 0o600))
	}
	awaitOutput(t, s.on(1, "status"), "OK: 3 of 3", "exit 0")
}

func (s *site) readFile(path string) []byte {
	s.t.Helper()
	data, err := os.ReadFile(path)
	s.must(err)
	return data
}

// get requests a path from the API of node i, and returns the response's status and body.
func (s *site) get(i int, path string) (int, string) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, at(s.hosts[i])+path, nil)
	s.must(err)
	resp, err := http.DefaultClient.Do(req)
	s.must(err)
	var body bytes.Buffer
	_, err = body.ReadFrom(resp.Body)
	s.must(err)
	s.must(resp.Body.Close())
	return resp.StatusCode, body.String()
}

// The operator installs another package while the node runs. The checks are the first commands of that new binary.
func TestChecksRefuseBinaryWithoutChainVersion(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := func(versions ...string) *rootcmd.CLI {
		return rootcmd.New("baton", cmdutil.Registered(), chain.Renamed(chain.Ledger(), versions)...)
	}
	previous, current, later := program(chain.LedgerVersion), program("b"), program("c")
	s := newSite(t, 4)
	s.start("--versions", "b,"+chain.LedgerVersion)
	s.pay()
	awaitOutput(t, s.on(0, "status"), "OK: 4 of 4")
	s.mustSucceed(s.on(0, "upgrade propose --wait 2m --to b")...)
	s.pay()
	awaitOutput(t, s.on(3, "member leave"), "exit 0")
	awaitOutput(t, s.on(3, "status"), "OK: 3 of 3")
	const voter, learner = 0, 3
	check := func(command func(i int) []string) {
		t.Helper()
		clitest.MustSucceed(t, current, command(voter)...)
		clitest.MustSucceed(t, later, command(learner)...) // an observer
		for _, refused := range []struct {
			binary *rootcmd.CLI
			node   int
		}{{previous, voter}, {later, voter}, {previous, learner}} {
			clitest.MustContain(t, clitest.MustFail(t, refused.binary, command(refused.node)...),
				"the chain runs version b")
		}
	}
	configCheck := func(i int) []string { return s.on(i, "config check --local") }
	check(func(i int) []string {
		return s.on(i, "check --wait 3s --stop "+filepath.Base(s.file(i, "")))
	})
	check(configCheck)
	s.stop()
	check(configCheck)
}

func TestConfigCheckRefusesAnotherFormat(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	format := s.file(0, "data/format")
	s.must(os.WriteFile(format, []byte("1000\n"), 0o600))
	clitest.MustContain(t, clitest.MustFail(t, s.program, s.on(0, "config check")...), "has format 1000")
}
