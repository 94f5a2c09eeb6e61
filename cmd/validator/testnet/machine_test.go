//go:build linux

package testnet

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// machine is one of the three machines of the validator under test.
type machine struct {
	id, ip, dir  string
	node, signer *service
}

func (m *machine) both(do func(*service)) {
	do(m.signer)
	do(m.node)
}

func (m *machine) config() string { return filepath.Join(m.dir, "config.json") }
func (m *machine) data() string   { return filepath.Join(m.dir, "data") }

func (m *machine) peerAddr() string { return fmt.Sprintf("%s:%d", m.ip, electionPort) }

// listenBehindProxy moves the signer's listener away from [machine.peerAddr], and returns its new address.
func (m *machine) listenBehindProxy(t *testing.T) string {
	t.Helper()
	addr := fmt.Sprintf("%s:%d", m.ip, signerPort)
	m.edit(t, func(config, _ map[string]any) { config["listen"] = addr })
	return addr
}

// setElection replaces the election section of the signer's config with a single key.
func (m *machine) setElection(t *testing.T, key string, value any) {
	t.Helper()
	m.edit(t, func(config, _ map[string]any) { config["election"] = map[string]any{key: value} })
}

// configure writes the signer's config and keys, for a cluster that consists of the machines in all.
func (m *machine) configure(t *testing.T, chain, node, keyFile string, all []*machine) {
	t.Helper()
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	seed := func(id string) []byte { return []byte(strings.Repeat(id, ed25519.SeedSize)) }
	var peers []map[string]string
	for _, p := range all {
		key := ed25519.NewKeyFromSeed(seed(p.id)).Public()
		peers = append(peers, map[string]string{"id": p.id, "addr": p.peerAddr(), "public_key": fmt.Sprintf("%x", key)})
	}
	if err := os.WriteFile(filepath.Join(m.dir, "node.key"), fmt.Appendf(nil, "%x", seed(m.id)), 0o600); err != nil {
		t.Fatal(err)
	}
	copyFile(t, keyFile, filepath.Join(m.dir, validatorKey))
	writeJSON(t, m.config(), map[string]any{
		"id": m.id, "peers": peers, "node_key": "node.key", "data_dir": "data", "metrics": m.ip + ":9464",
		"chains": []any{map[string]any{
			"chain_id": chain, "node": node, "key": validatorKey, "rpc": []string{"http://" + m.ip + ":26657"},
		}},
	})
}

// command runs a baton-validator subcommand that must succeed, with this machine's config.
func (m *machine) command(t *testing.T, args ...string) string {
	t.Helper()
	return command(t, m.dir, append([]string{m.signer.args[0], "--config", m.config()}, args...)...)
}

type status struct {
	Leader   string
	Problems []struct{ Reason, Text string }
	Machines []struct {
		ID           string
		Voter, Alive bool
	}
	Chains []struct {
		Chain     string
		Connected bool
		Height    int64
		Watched   int64 `json:"watched_height"`
		Nodes     []struct {
			Listen string `json:"priv_validator_laddr"`
		}
	}
}

// status returns the signer's status, or an empty status if the signer is not running. It queries the control socket
// directly, to avoid starting a `baton-validator status` process for every poll.
func (m *machine) status() (s status) {
	control := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", filepath.Join(m.data(), "control"))
		},
	}}
	_ = json.Unmarshal(request(control, http.MethodPost, "http://control/status", strings.NewReader("{}")), &s)
	return s
}

// try runs a baton-validator subcommand that may fail. On failure, the error includes the command's output.
func (m *machine) try(args ...string) (string, error) {
	return try(m.dir, nil, append([]string{m.signer.args[0], "--config", m.config()}, args...)...)
}

// refuses runs a baton-validator subcommand that must fail with output that contains want.
func (m *machine) refuses(t *testing.T, want string, args ...string) {
	t.Helper()
	if out, err := m.try(args...); err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("%v: %v, %s; want %q", args, err, out, want)
	}
}

// reports waits until the status lists a problem with the given reason whose description contains text, and returns
// the full description.
func (m *machine) reports(t *testing.T, reason, text string) (found string) {
	t.Helper()
	until(t, m.id+" reports "+reason+": "+text, func() bool {
		for _, p := range m.status().Problems {
			if p.Reason == reason && strings.Contains(p.Text, text) {
				found = p.Text
			}
		}
		return found != ""
	})
	return found
}

// edit rewrites the signer's config file. change receives the whole config and the section for the first chain.
func (m *machine) edit(t *testing.T, change func(config, chain map[string]any)) {
	t.Helper()
	var config map[string]any
	data, err := os.ReadFile(m.config())
	if err == nil {
		err = json.Unmarshal(data, &config)
	}
	if err != nil {
		t.Fatal(err)
	}
	change(config, config["chains"].([]any)[0].(map[string]any))
	writeJSON(t, m.config(), config)
}
