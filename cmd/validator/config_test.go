package main

import (
	_ "embed"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cometbft/cometbft/crypto"
	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtjson "github.com/cometbft/cometbft/libs/json"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/driver"
)

//go:embed OPERATING.md
var guide string

//go:embed baton-validator.service
var serviceUnit string

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func keyJSON(t *testing.T, private crypto.PrivKey, public crypto.PubKey) string {
	t.Helper()
	data, err := cmtjson.Marshal(struct {
		PubKey  crypto.PubKey  `json:"pub_key"`
		PrivKey crypto.PrivKey `json:"priv_key"`
	}{public, private})
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// initAsInGuide runs the init command from OPERATING.md in a new working directory, appending the arguments in more.
func initAsInGuide(t *testing.T, key crypto.PrivKey, more ...string) error {
	t.Helper()
	line := regexp.MustCompile(`\nbaton-validator (init .*)\\\n(.*)`).FindStringSubmatch(guide)
	if line == nil {
		t.Fatal("the guide has no init command")
	}
	t.Chdir(t.TempDir())
	write(t, validatorKeyFile, keyJSON(t, key, key.PubKey()))
	cmd := rootCommand()
	cmd.SetOut(io.Discard)
	cmd.SetErr(io.Discard)
	cmd.SetArgs(append(strings.Fields(line[1]+line[2]), more...))
	return cmd.ExecuteContext(t.Context())
}

func TestInit(t *testing.T) {
	key := ed25519.GenPrivKey()
	if err := initAsInGuide(t, key); err != nil {
		t.Fatal(err)
	}
	a, errA := loadConfig("machines/a/config.json")
	c, errC := loadConfig("machines/c/config.json")
	if err := errors.Join(errA, errC); err != nil {
		t.Fatal(err)
	}
	if a.nodeKey.Equal(c.nodeKey) || !a.peerKey("c").Equal(c.nodeKey.Public()) || c.raftify.BindAddr != "10.0.0.3" {
		t.Errorf("the machine configs are inconsistent: %+v and %+v", a, c)
	}
	// systemd refuses to start the service if one of its credentials is missing.
	var credentials []string
	for _, m := range regexp.MustCompile(`(?m)^LoadCredential=(.*):`).FindAllStringSubmatch(serviceUnit, -1) {
		credentials = append(credentials, "machines/b/"+m[1])
	}
	slices.Sort(credentials)
	if written, _ := filepath.Glob("machines/b/*"); !slices.Equal(written, credentials) {
		t.Errorf("init wrote %v, but the systemd unit loads %v", written, credentials)
	}
	for _, name := range []string{nodeKeyFile, validatorKeyFile} {
		if info, err := os.Stat("machines/b/" + name); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	for flag, want := range map[string]string{
		"--out=.":            "must be a new directory",
		"--hosts=10.0.0.4":   "must be 3 or 5",
		"--hosts=10.0.0.4,x": "not an IP address",
		"--chain-id=":        "chain_id",
		"--node=d=unix:///s": `no machine "d"`,
		"--rpc=10.0.0.1":     "must be a URL",
	} {
		if err := initAsInGuide(t, key, flag); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %s: %v, want %q", flag, err, want)
		}
		if left, _ := filepath.Glob("*"); len(left) != 1 {
			t.Errorf("with %s the directory has %v", flag, left)
		}
	}
}

const nodeID = "0123456789abcdef0123456789abcdef01234567"

// TestInitWithSentries checks init with several nodes per machine, a tmkms key file and a long round-trip time.
func TestInitWithSentries(t *testing.T) {
	key, path := ed25519.GenPrivKey(), filepath.Join(t.TempDir(), "softsign.key")
	write(t, path, base64.StdEncoding.EncodeToString(key[:32]))
	if err := initAsInGuide(t, ed25519.GenPrivKey(), "--key", path, "--round-trip", "250ms", "--node", "unix:///run/s",
		"--node", "b=noise://"+nodeID+"@10.0.1.2:26659"); err != nil {
		t.Fatal(err)
	}
	a, errA := loadConfig("machines/a/config.json")
	b, errB := loadConfig("machines/b/config.json")
	if err := errors.Join(errA, errB); err != nil {
		t.Fatal(err)
	}
	if len(a.Chains[0].nodes) != 1 || len(b.Chains[0].nodes) != 2 ||
		b.raftify.Timings() != driver.TimingOf(8) || !b.Chains[0].key.Equals(key) {
		t.Errorf("%s\n%s", a.text, b.text)
	}
}

// A machine that lists no other machine would always be the leader, so it must declare that it runs alone (R26.8).
func TestRunningAloneIsExplicit(t *testing.T) {
	must(t, initAsInGuide(t, ed25519.GenPrivKey()))
	h := &host{t: t, dir: "machines/a"}
	if c := h.load().raftify; c.MaxNodes != 5 || c.Expect != 3 || !c.ListedOnly {
		t.Errorf("the defaults for three machines are %+v", c)
	}
	h.edit(func(c *config) { c.Peers = c.Peers[:2] })
	if _, err := loadConfig(h.config()); err == nil || !strings.Contains(err.Error(), "election.expect is 3") {
		t.Errorf("with a shortened list: %v, want an error about election.expect", err)
	}
	h.edit(func(c *config) { c.Election.Expect = 0 })
	for _, peers := range []int{1, 0} {
		h.edit(func(c *config) { c.Peers, c.Election.MaxVoters = c.Peers[:peers], 0 })
		if _, err := loadConfig(h.config()); err == nil || !strings.Contains(err.Error(), "election.max_voters") {
			t.Errorf("with %d peers: %v, want an error about election.max_voters", peers, err)
		}
		h.edit(func(c *config) { c.Election.MaxVoters = 1 })
		must(t, h.load().raftify.Validate())
	}
}

func TestNewMachineInheritsSettings(t *testing.T) {
	must(t, initAsInGuide(t, ed25519.GenPrivKey(), "--round-trip=60ms"))
	h, seed := &host{t: t, dir: "machines/a"}, randomKey()
	m := newMember{peer: settings.Peer{ID: "d", Addr: "10.0.0.4:7100", PublicKey: publicKeyOf(seed)}}
	for _, test := range []struct {
		listen, wantListen       string
		maxVoters, wantMaxVoters int
	}{
		{"", "", 7, 7},
		{"192.168.0.1:7000", "", 3, 5},
		{"0.0.0.0:7000", "0.0.0.0:7100", 0, 5},
	} {
		h.edit(func(c *config) {
			c.Listen = test.listen
			c.Election.MaxVoters = test.maxVoters
			c.Election.Expect = 2
			c.Election.DemoteAfter = 0
		})
		a := h.load()
		files, err := m.generateFiles(a, seed, append(a.Peers, m.peer))
		must(t, err)
		d, err := writeMachine(t.TempDir(), files)
		must(t, err)
		if d.Listen != test.wantListen || d.raftify.MaxNodes != test.wantMaxVoters || d.raftify.Expect != 4 ||
			d.raftify.DemoteAfter != 0 || d.Election.Timeout != a.Election.Timeout {
			t.Errorf("%+v: the new config is %s", test, d.text)
		}
	}
}

func TestConfig(t *testing.T) {
	key := ed25519.GenPrivKey()
	if err := initAsInGuide(t, key, "--round-trip=0"); err != nil { // so that election contains only expect
		t.Fatal(err)
	}
	const dir = "machines/a"
	path := filepath.Join(dir, configFile)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	good := string(text)
	write(t, filepath.Join(dir, "mixed.json"), keyJSON(t, key, ed25519.GenPrivKey().PubKey()))
	write(t, filepath.Join(dir, "empty.json"), "{}")
	if c, err := loadConfig(path); err != nil || c.raftify.ID != "a" || !c.Chains[0].key.Equals(key) {
		t.Fatalf("the config of the guide: %+v, %v", c, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{`"metrics"`, `"metric"`, "unknown key"},
		{`"expect": 3`, `"expect": 1`, "election.expect is 1"},
		{`"expect": 3`, `"max_voters": 2`, "election.max_voters is 2"},
		{`"expect": 3`, `"heartbeat": "1s"`, "election.heartbeat: unknown key"},
		{`"metrics"`, `"listen": "7000", "metrics"`, `listen is "7000"`},
		{`"metrics"`, `"peer_keys": {}, "metrics"`, "peer_keys: unknown key"},
		{`"data_dir": "/var/lib/baton-validator"`, `"data_dir": ""`, "data_dir is missing"},
		{`tcp://127.0.0.1:26659`, `127.0.0.1:26659`, "priv_validator_laddr"},
		{`tcp://127`, `tcp://` + nodeID + `@127`, "cannot be verified over tcp"},
		{`tcp://127`, `noise://127`, "missing or invalid node ID"},
		{`"rpc"`, `"sentries": ["tcp://127.0.0.1:26659"], "rpc"`, "listed twice"},
		{`"chains": [`, `"chains": [{"chain_id": "next", "node": "tcp://localhost:26659"},`, "only one chain ID"},
		{`"rpc"`, `"max_silence": "60", "rpc"`, "max_silence"},
		{`"node.key"`, `""`, "node_key is missing"},
		{`"node.key"`, `"empty.json"`, "64 hex digits"},
		{`"node.key"`, `"../b/node.key"`, `does not match the entry for "a" in peers`},
		{`"id": "a"`, `"id": "x"`, "one of the ids in peers"},
		{`"public_key": "`, `"public_key": "00`, "peers[0].public_key"},
		{`"cosmoshub-4"`, `""`, "chain_id"},
		{`priv_validator_key.json`, `none.json`, "no such file"},
		{`priv_validator_key.json`, `empty.json`, "empty.json is not a valid priv_validator_key.json"},
		{`priv_validator_key.json`, `mixed.json`, "pub_key does not match priv_key"},
		{`"127.0.0.1:9464"`, `"9464"`, "metrics"},
	} {
		write(t, path, strings.Replace(good, test.old, test.new, 1))
		if _, err := loadConfig(path); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("with %s: %v, want %q", test.new, err, test.want)
		}
	}
}
