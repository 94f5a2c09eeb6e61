package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cometbft/cometbft/crypto"
	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtjson "github.com/cometbft/cometbft/libs/json"
)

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

// guideConfig returns the config in the operator's guide.
func guideConfig(t *testing.T) string {
	t.Helper()
	guide, err := os.ReadFile("OPERATING.md")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`(?s)\n    \{\n      "raftify".*?\n    \}\n`).FindString(string(guide))
	if text == "" {
		t.Fatal("the guide has no config")
	}
	return text
}

func TestConfig(t *testing.T) {
	dir := t.TempDir()
	path, good := filepath.Join(dir, "config.json"), guideConfig(t)
	key := ed25519.GenPrivKey()
	write(t, filepath.Join(dir, "gossip.key"), strings.Repeat("5c", 32)+"\n")
	write(t, filepath.Join(dir, "priv_validator_key.json"), keyJSON(t, key, key.PubKey()))
	write(t, filepath.Join(dir, "mixed.json"), keyJSON(t, key, ed25519.GenPrivKey().PubKey()))
	write(t, filepath.Join(dir, "empty.json"), "{}")
	write(t, path, good)
	if c, err := loadConfig(path); err != nil || c.raftify.ID != "a" || !c.Chains[0].key.Equals(key) {
		t.Fatalf("the config of the guide: %+v, %v", c, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{`"metrics"`, `"metric"`, "unknown key"},
		{`"expect": 3`, `"expect": 1`, "expect is 1"},
		{`"data_dir": "/var/lib/baton-validator"`, `"data_dir": ""`, "data_dir is missing"},
		{`tcp://127.0.0.1:26659`, `127.0.0.1:26659`, "priv_validator_laddr"},
		{`"cosmoshub-4"`, `""`, "chain_id"},
		{`priv_validator_key.json`, `none.json`, "no such file"},
		{`priv_validator_key.json`, `empty.json`, "empty.json is no priv_validator_key.json"},
		{`priv_validator_key.json`, `mixed.json`, "pub_key does not belong to priv_key"},
		{`"127.0.0.1:9464"`, `"9464"`, "metrics"},
	} {
		write(t, path, strings.Replace(good, test.old, test.new, 1))
		if _, err := loadConfig(path); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("with %s: %v, want %q", test.new, err, test.want)
		}
	}
}
