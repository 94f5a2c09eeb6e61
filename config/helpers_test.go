package config

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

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
	err = errors.Join(err, writeNewFile(filepath.Join(dir, genesisName), genesis, 0o644))

	c := DefaultConfig()
	c.GenesisFile = "../" + genesisName
	c.Election.MaxVoters = initialMaxVoters(nodes)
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
			writeNewFile(filepath.Join(own, "config.json"), c.encode(), 0o644),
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
