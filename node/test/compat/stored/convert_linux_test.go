package stored

import (
	"crypto/sha256"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore"
)

// Nothing but a conversion changes an old directory, and only after all of its checks have passed.
func TestChecksBeforeConversion(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	t.Parallel()
	f := unpack(t, "testdata/format-7-6d8a5e8f.zip", buildNotes(t, ".", "./notes"))
	reserve(t, f.Hosts)
	before, node1 := f.checksums(), config("node1")

	for _, command := range []string{"block verify", "block export --out x", "recover show"} {
		f.mustFail("run `block convert", "%s --config %s", command, node1)
	}
	const recoverStart = "recover start --chain-id " + chainID
	f.mustFail("run `block convert", "%s --config %s --from cluster/node2/data", recoverStart, node1)
	f.mustFail("recovery refused", "%s --config %s", recoverStart, node1) // the other members do not respond
	if out := f.run("config check --local --json --config %s", node1); !strings.Contains(out, "earlier format") {
		t.Errorf("config check does not announce the conversion: %s", out)
	}
	lock, err := blockstore.Lock(f.path("cluster/node1/data")) // as a running node of the old release does
	must(t, err)
	f.mustFail("stop all nodes", "config check --local --config %s", node1)
	f.mustFail("stop the node first", "block convert --config %s", node1)
	must(t, lock.Close())

	starts := []string{"run", "block convert", "config check --local"}
	all := append([]string{recoverStart + " --lost node2,node3"}, starts...)
	f.run("init --out other --chain-id %s --nodes 1", chainID)
	f.run("key new --out wrong.key.json")
	for _, tc := range []struct {
		node, set, want string
		commands        []string
	}{
		{"node1", "keys.processor ../../wrong.key.json", "the chain's key is", all},
		{"node1", "genesis_file ../../other/genesis.json", "but the genesis file gives", all},
		{"node1", "sync.pin.height 3 sync.pin.hash " + strings.Repeat("ab", sha256.Size), "abababab", starts},
		{"node1", "data_dir ../node2/data", "belongs to another node", all},
		{indexer, "data_dir ../node1/data", "belongs to a processor", starts},
	} {
		file := "cluster/" + tc.node + "/changed.json"
		must(t, os.WriteFile(f.path(file), f.read(config(tc.node)), 0o600))
		f.run("config set --force --config %s %s", file, tc.set)
		for _, command := range tc.commands {
			f.mustFail(tc.want, "%s --config %s", command, file)
		}
	}
	f.program = buildNotes(t, ".", "./notes", "-ldflags=-X main.version=notes-2")
	for _, command := range all {
		f.mustFail("contains only notes-2", "%s --config %s", command, node1)
	}
	if after := f.checksums(); !maps.Equal(before, after) {
		t.Fatalf("the data directories have changed:\n%x\n%x", before, after)
	}

	f.mustFail("belongs to another chain", "block convert --force --data-dir cluster/node1/data --genesis other/genesis.json")
	f.mustFail("is not a data directory", "block convert --data-dir cluster/node1 --genesis cluster/genesis.json")

	// A binary that has dropped the chain's old version can still get at the blocks.
	f.run("block convert --force --config %s", node1)
	f.run("block export --config %s --out all.again", node1)
	f.checkSameExport("all.again", "all.export")
}

// checksums returns the hash of each file in the cluster's data directories.
func (f fixture) checksums() map[string][sha256.Size]byte {
	f.t.Helper()
	names, err := fs.Glob(os.DirFS(f.dir), "cluster/*/data/*")
	must(f.t, err)
	sums := map[string][sha256.Size]byte{}
	for _, name := range names {
		sums[name] = sha256.Sum256(f.read(name))
	}
	return sums
}
