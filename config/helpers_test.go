package config

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// baton is the Program that the tests use.
var baton = Program{Name: "baton"}

// testPeer returns the peer entry of node number i, which listens on loopback.
func testPeer(i int, key ed25519.PrivateKey) Peer {
	return Peer{
		ID: fmt.Sprint("node", i+1), Addr: fmt.Sprint("127.0.0.1:", 7000+10*i),
		PublicKey: hex.EncodeToString(PublicKey(key)),
	}
}

// writeCluster writes genesis.json and the directories node1, node2 and so on, and returns their parent directory.
func writeCluster(t *testing.T, nodes int) string {
	t.Helper()
	dir, processor := t.TempDir(), NewKey()
	genesis, err := json.Marshal(chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1e9, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey(PublicKey(processor))},
	})
	err = errors.Join(err, WriteNewFile(filepath.Join(dir, GenesisName), genesis, 0o644))

	c := DefaultConfig()
	c.GenesisFile = "../" + GenesisName
	c.Election.MaxVoters = InitialMaxVoters(nodes)
	keys := make([]ed25519.PrivateKey, nodes)
	for i := range keys {
		keys[i] = NewKey()
		c.Peers = append(c.Peers, testPeer(i, keys[i]))
	}
	for i, peer := range c.Peers {
		c.ID, c.API.Listen = peer.ID, fmt.Sprint("127.0.0.1:", 7002+10*i)
		own := filepath.Join(dir, c.ID)
		err = errors.Join(err,
			os.MkdirAll(filepath.Join(own, "keys"), 0o700),
			WriteKey(filepath.Join(own, c.Keys.Node), keys[i]),
			WriteKey(filepath.Join(own, c.Keys.Processor), processor),
			WriteNewFile(filepath.Join(own, "config.json"), c.Encode(), 0o644),
		)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// configFile writes a three-node cluster and returns the path of its first node's config file.
func configFile(t *testing.T) string {
	t.Helper()
	return filepath.Join(writeCluster(t, 3), "node1", "config.json")
}

// validJSON returns the config of node1 in a new three-node cluster.
func validJSON(t *testing.T) []byte {
	t.Helper()
	return contentOf(t, configFile(t))
}

func contentOf(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func setKey(path, key, value string) error {
	return baton.Edit(path, func(c *Config) error { return c.Set(key, value) }, nil)
}

// edited returns a copy of valid in which the key at the dotted path is set to value. A nil value removes the key.
func edited(t *testing.T, valid []byte, path string, value any) []byte {
	t.Helper()
	var tree map[string]any
	if err := json.Unmarshal(valid, &tree); err != nil {
		t.Fatal(err)
	}
	at := tree
	keys := strings.Split(path, ".")
	for _, key := range keys[:len(keys)-1] {
		next, ok := at[key].(map[string]any)
		if !ok {
			next = map[string]any{}
			at[key] = next
		}
		at = next
	}
	if at[keys[len(keys)-1]] = value; value == nil {
		delete(at, keys[len(keys)-1])
	}
	data, err := json.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

var update = flag.Bool("update", false, "rewrite testdata")

func golden(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("differs from %s, which `go test ./config -update` regenerates; got:\n%s", path, got)
	}
}
