package provision

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
)

func joinOne(base string, n NodeSpec, replace bool) (JoinResult, error) {
	written, err := Join(baton, JoinOptions{Template: base, Nodes: []NodeSpec{n}, Replace: replace})
	if err != nil {
		return JoinResult{}, err
	}
	return written[0], nil
}

// Open accepts the files of a joining node. They contain the cluster's secrets, a new node key and all peers.
func TestJoin(t *testing.T) {
	dir := t.TempDir()
	if _, err := Init(baton, InitOptions{
		Out:   filepath.Join(dir, "cluster"),
		Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, Systemd: true,
	}); err != nil {
		t.Fatal(err)
	}
	base := filepath.Join(dir, "cluster", "node2", "config.json")
	token, _, _ := settings.NewToken("shop", settings.ScopeRead)
	t.Setenv("BATON_API_AUTH", filepath.Join(dir, "tokens"))
	if err := os.WriteFile(filepath.Join(dir, "tokens"), []byte(token.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	node4 := NodeSpec{ID: "node4", Host: "10.0.0.4", Out: filepath.Join(dir, "node4")}
	res, err := joinOne(base, node4, false)
	if err != nil {
		t.Fatal(err)
	}
	if res.Addr != "10.0.0.4:7000" {
		t.Errorf("%+v", res)
	}
	t.Setenv("BATON_API_AUTH", "")
	old, err := baton.Open(base)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := baton.Open(res.Config); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a certificate of its own: got %v, want os.ErrNotExist", err)
	}
	if _, err := newCA(t).WriteCertificate(node4.Out, []string{node4.Host}); err != nil {
		t.Fatal(err)
	}
	n, err := baton.Open(res.Config)
	if err != nil {
		t.Fatal(err)
	}
	c := n.Config
	if n.Tokens[token.Hash] != token || c.API.Auth != "tokens" {
		t.Errorf("the new node has the tokens %v in %q", n.Tokens, c.API.Auth)
	}
	if self, ok := c.Self(); !ok || c.ID != "node4" || self.PublicKey != res.PublicKey || len(c.Peers) != 4 ||
		c.API.Listen != "10.0.0.4:7002" {
		t.Errorf("config %+v", c)
	}
	if c.Election.Expect != 3 || c.Election.MaxVoters != 5 || c.DataDir != "/var/lib/baton/data" {
		t.Errorf("expect %d, max_voters %d, data_dir %s", c.Election.Expect, c.Election.MaxVoters, c.DataDir)
	}
	if !n.ProcessorKey.Equal(old.ProcessorKey) || n.NodeKey.Equal(old.NodeKey) {
		t.Error("other secrets")
	}
	if err := n.CheckProcessorKey(); err != nil {
		t.Error(err)
	}
	if _, err := joinOne(base, node4, false); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("twice: %v", err)
	}
	for _, bad := range []NodeSpec{
		{ID: "node3", Host: "10.0.0.4"},
		{ID: "a b", Host: "10.0.0.4"},
		{ID: "node5", Host: "0.0.0.0"},
		{ID: "node5"},
		{ID: "node5", Host: "10.0.0.5:x"},
		{ID: "node5", Host: "10.0.0.5:65535"},
		{ID: "node5", Host: "10.0.0.1"},
	} {
		bad.Out = filepath.Join(dir, "bad")
		if _, err := joinOne(base, bad, false); err == nil {
			t.Errorf("%+v is laid out", bad)
		}
		if left, err := os.ReadDir(bad.Out); err == nil && len(left) > 0 {
			t.Errorf("%+v leaves %v", bad, left)
		}
	}
}

// Nodes on the same machine differ only in their ports.
func TestJoinPorts(t *testing.T) {
	dir := t.TempDir()
	if _, err := Init(baton, InitOptions{Out: dir, Nodes: 3}); err != nil {
		t.Fatal(err)
	}
	base := filepath.Join(dir, "node2", "config.json")
	for _, tt := range []struct{ id, host, want string }{
		{"node3", "127.0.0.1", "127.0.0.1:7020 127.0.0.1:7022"},
		{"node3", "", "127.0.0.1:7020 127.0.0.1:7022"},
		{"node1", "127.0.0.1:7050", "127.0.0.1:7050 127.0.0.1:7052"},
		{"node4", "127.0.0.1:7030", "127.0.0.1:7030 127.0.0.1:7032"},
		{"node4", "127.0.0.2", "127.0.0.2:7010 127.0.0.2:7012"},
		{"node4", "127.0.0.1", "node2 already uses the address 127.0.0.1:7010"},
		{"node3", "127.0.0.1:7000", "node1 already uses the address 127.0.0.1:7000"},
	} {
		var c *config.Config
		res, err := joinOne(base, NodeSpec{ID: tt.id, Host: tt.host, Out: t.TempDir()}, true)
		if err == nil {
			c, err = baton.Load(res.Config)
		}
		got := fmt.Sprint(err)
		if err == nil {
			got = c.Listen + " " + c.API.Listen
		}
		if !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s at %q: %s, want %s", tt.id, tt.host, got, tt.want)
		}
	}
}

// Each machine at a second site must know the other two, because any of them may form the new cluster.
func TestJoinSeveralNodes(t *testing.T) {
	dir := t.TempDir()
	if _, err := Init(baton, InitOptions{Out: dir, Hosts: []string{"a", "b", "c"}, Insecure: true}); err != nil {
		t.Fatal(err)
	}
	opts := JoinOptions{Template: filepath.Join(dir, "node1", "config.json"), Nodes: []NodeSpec{
		{"node4", "d", t.TempDir()}, {"node5", "e", t.TempDir()}, {"node6", "f", dir},
	}}
	if _, err := Join(baton, opts); !errors.Is(err, ErrNotEmpty) {
		t.Fatalf("with a directory that is not empty: %v", err)
	}
	opts.Nodes[2].Out = t.TempDir() // the failed call must have left the other two empty
	written, err := Join(baton, opts)
	if err != nil || len(written) != 3 {
		t.Fatal(written, err)
	}
	for _, res := range written {
		n, err := baton.Open(res.Config)
		if err != nil {
			t.Fatal(err)
		}
		peers := n.Config.Peers
		if len(peers) != 6 {
			t.Fatalf("%s has the peers %v", res.ID, peers)
		}
		for i, other := range written {
			if peers[3+i] != (config.Peer{ID: other.ID, Addr: other.Addr, PublicKey: other.PublicKey}) {
				t.Errorf("%s has %v for %s", res.ID, peers[3+i], other.ID)
			}
		}
	}
}

// The config of a new or restored node must not expose the original node's secrets to other users.
func TestCopiesOfAConfigKeepItsSecrets(t *testing.T) {
	for name, tt := range map[string]struct {
		key, value                 string
		original, joined, restored os.FileMode
	}{
		"no secret":       {"log.level", "warn", 0o644, 0o644, 0o644},
		"database":        {"index.database", "postgres://me:password@host/db", 0o644, 0o600, 0o600},
		"hidden original": {"app", `{"password":"x"}`, 0o640, 0o600, 0o600},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			check := func(path string, want os.FileMode, notes []string) {
				t.Helper()
				info, err := os.Stat(path)
				must(err)
				if info.Mode() != want || strings.Contains(strings.Join(notes, ""), "chgrp baton") != (want == 0o600) {
					t.Errorf("%s has mode %v, want %v; notes %q", path, info.Mode(), want, notes)
				}
			}
			dir := t.TempDir()
			_, err := Init(baton, InitOptions{Out: dir, Hosts: []string{"10.0.0.1"}})
			must(err)
			base := filepath.Join(dir, "node1", "config.json")
			must(os.Chmod(base, 0o600))
			must(baton.Edit(base, func(c *config.Config) error { return c.Set(tt.key, tt.value) }, nil))
			must(os.Chmod(base, tt.original))

			joined, err := joinOne(base, NodeSpec{ID: "node2", Host: "10.0.0.2", Out: t.TempDir()}, false)
			must(err)
			check(joined.Config, tt.joined, joined.Needs)

			n, err := baton.Open(base)
			must(err)
			bundle, err := NewBundle(n)
			must(err)
			template, err := ParseTemplate(baton, &bundle)
			must(err)
			restored, err := Restore(&bundle, template, []string{"10.0.0.3"}, filepath.Join(dir, "restored"))
			must(err)
			check(filepath.Join(dir, "restored", "node1", "config.json"), tt.restored, restored.Notes)
		})
	}
}

// A pilot on a loopback address can gain a second machine only after it has moved.
func TestJoinRefusesLoopbackMembers(t *testing.T) {
	for _, loopback := range []string{"127.0.0.1", "::1", "localhost"} {
		base := firstNode(t, loopback)
		remote := NodeSpec{ID: "node2", Host: "192.0.2.2", Out: t.TempDir()}
		if _, err := joinOne(base, remote, true); !strings.Contains(fmt.Sprint(err), "member move") {
			t.Errorf("%s: got %v, want a refusal", loopback, err)
		}
		if left, _ := os.ReadDir(remote.Out); len(left) > 0 {
			t.Errorf("%s: the refusal leaves %v", loopback, left)
		}
		move, err := PlanMove(baton, base, "192.0.2.1")
		if err != nil {
			t.Fatal(err)
		}
		if err = move.Write(); err == nil {
			_, err = joinOne(base, remote, true)
		}
		if err != nil {
			t.Errorf("%s: after the move: %v", loopback, err)
		}
	}
}

// Each variable whose value the new machine lacks gets a note, and no other variable does.
func TestJoinNotesDroppedEnvironment(t *testing.T) {
	dir := testCluster(t, InitOptions{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}})
	base := filepath.Join(dir, "node1", configName)
	for _, v := range baton.EnvVars(&config.Config{}) {
		t.Setenv(v.Name, "") // clear any that the developer has set
	}
	const secret = "hunter2"
	for name, value := range map[string]string{
		"BATON_API_RATE_LIMIT":   "500",
		"BATON_APP":              `{"password":"` + secret + `"}`,
		"BATON_RETENTION_PERIOD": "30d",

		"BATON_API_LISTEN": "0.0.0.0:7002", // copied
		"BATON_ID":         "node1",        // generated
		"BATON_LEAD":       config.LeadAny, // equal to the file's value
		"BATON_UNKNOWN":    "x",
	} {
		t.Setenv(name, value)
	}
	for host, want := range map[string][]string{
		"10.0.0.4": {"BATON_API_RATE_LIMIT", "BATON_APP", "BATON_RETENTION_PERIOD"},
		"":         nil, // the member keeps its machine, and therefore its environment
	} {
		res, err := joinOne(base, NodeSpec{ID: "node3", Host: host, Out: t.TempDir()}, true)
		if err != nil {
			t.Fatal(err)
		}
		notes := strings.Join(res.Notes, "\n")
		if got := regexp.MustCompile(`BATON_\w+`).FindAllString(notes, -1); !slices.Equal(got, want) ||
			strings.Contains(notes, secret) {
			t.Errorf("host %q: want notes for %v, without values:\n%s", host, want, notes)
		}
	}
}

// The config of a new node is written in the short form, regardless of the command's umask and environment.
func TestJoinWritesTheShortForm(t *testing.T) {
	path := initConfig(t)
	defer syscall.Umask(syscall.Umask(0o077))
	t.Setenv("BATON_KEYS_PASSPHRASE", "file:/root/passphrase")
	res, err := joinOne(path, NodeSpec{ID: "node3", Host: "d", Out: t.TempDir()}, true)
	if err != nil {
		t.Fatal(err)
	}
	lines := func(path string) int { return bytes.Count(contentOf(t, path), []byte("\n")) }
	want := lines(path) - 1 // the new node has its own genesis.json, so it does not need genesis_file
	if info, err := os.Stat(res.Config); err != nil || info.Mode() != 0o644 || lines(res.Config) != want {
		t.Errorf("%v, %v\n%s", info, err, contentOf(t, res.Config))
	}
}

func TestJoinRefusesUsedIDs(t *testing.T) {
	template := initConfig(t)
	for _, c := range []struct {
		ids            []string
		replace, valid bool
	}{
		{[]string{"node2", "node4"}, true, true},
		{[]string{"node4", "node4"}, true, false},
		{[]string{"node1"}, true, false},
		{[]string{"node2"}, false, false},
	} {
		opts := JoinOptions{Template: template, Replace: c.replace}
		for _, id := range c.ids {
			opts.Nodes = append(opts.Nodes, NodeSpec{ID: id, Host: id, Out: t.TempDir()})
		}
		if _, err := Join(baton, opts); (err == nil) != c.valid {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
