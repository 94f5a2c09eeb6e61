package config

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/settings"
)

// The files of a joining node pass Open. They have the cluster's secrets, a new node key and all peers.
func TestJoin(t *testing.T) {
	dir := t.TempDir()
	if _, err := baton.Init(InitOptions{
		Out:   filepath.Join(dir, "cluster"),
		Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, Systemd: true,
	}); err != nil {
		t.Fatal(err)
	}
	like := filepath.Join(dir, "cluster", "node2", "config.json")
	token, _, _ := settings.NewToken("shop", settings.ScopeRead)
	t.Setenv("BATON_API_AUTH", filepath.Join(dir, "tokens"))
	if err := os.WriteFile(filepath.Join(dir, "tokens"), []byte(token.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	opts := JoinOptions{Like: like, ID: "node4", Host: "10.0.0.4", Out: filepath.Join(dir, "node4")}
	res, err := baton.Join(opts)
	if err != nil {
		t.Fatal(err)
	}
	if res.Gossip != "10.0.0.4:7000" || res.Peer != "10.0.0.4:7001" {
		t.Errorf("%+v", res)
	}
	t.Setenv("BATON_API_AUTH", "")
	old, err := baton.Open(like)
	if err != nil {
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
	if self, ok := c.Self(); !ok || c.ID != "node4" || self.PublicKey != res.PublicKey || len(c.Peer.Peers) != 4 ||
		c.API.Listen != "10.0.0.4:7002" {
		t.Errorf("config %+v", c)
	}
	if c.Raftify.Expect != 3 || c.Raftify.MaxNodes != 4 || c.DataDir != "/var/lib/baton/data" {
		t.Errorf("expect %d, max_nodes %d, data_dir %s", c.Raftify.Expect, c.Raftify.MaxNodes, c.DataDir)
	}
	if !n.ProcessorKey.Equal(old.ProcessorKey) || !bytes.Equal(n.GossipKeys[0], old.GossipKeys[0]) ||
		n.NodeKey.Equal(old.NodeKey) {
		t.Error("other secrets")
	}
	if err := n.CheckProcessorKey(); err != nil {
		t.Error(err)
	}
	if _, err := baton.Join(opts); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("twice: %v", err)
	}
	for _, bad := range []JoinOptions{
		{Like: like, ID: "node3", Host: "10.0.0.4"},
		{Like: like, ID: "a b", Host: "10.0.0.4"},
		{Like: like, ID: "node5", Host: "0.0.0.0"},
		{Like: like, ID: "node5", Host: "10.0.0.1"},
	} {
		bad.Out = filepath.Join(dir, "bad")
		if _, err := baton.Join(bad); err == nil {
			t.Errorf("%+v is laid out", bad)
		}
		if left, err := os.ReadDir(bad.Out); err == nil && len(left) > 0 {
			t.Errorf("%+v leaves %v", bad, left)
		}
	}
}

// The config of a new or a restored node reveals no secret of the original to other users.
func TestCopiesOfAConfigKeepItsSecrets(t *testing.T) {
	for name, tt := range map[string]struct {
		key, value                 string
		original, joined, restored os.FileMode
	}{
		"no secret":       {"log.level", "warn", 0o644, 0o644, 0o644},
		"gossip key":      {"raftify.encrypt", strings.TrimSpace(NewGossipKey()), 0o644, 0o600, 0o644}, // a new one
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
			_, err := baton.Init(InitOptions{Out: dir, Hosts: []string{"10.0.0.1"}})
			must(err)
			like := filepath.Join(dir, "node1", "config.json")
			must(baton.Edit(like, func(c *Config) error { return c.Set(tt.key, tt.value) }, nil))
			must(os.Chmod(like, tt.original))

			joined, err := baton.Join(JoinOptions{Like: like, ID: "node2", Host: "10.0.0.2", Out: t.TempDir()})
			must(err)
			check(joined.Config, tt.joined, joined.Needs)

			n, err := baton.Open(like)
			must(err)
			bundle, err := n.Bundle(n.ProcessorKey, 1)
			must(err)
			restored, err := baton.Restore(&bundle, []string{"10.0.0.3"}, filepath.Join(dir, "restored"))
			must(err)
			check(filepath.Join(dir, "restored", "node1", "config.json"), tt.restored, restored.Notes)
		})
	}
}
