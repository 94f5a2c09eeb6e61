package stored

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// fixture is a site with the files of one release, on which the current binary works.
type fixture struct {
	*site
	manifest
}

func unpack(t *testing.T, file, program string) fixture {
	t.Helper()
	f := fixture{site: newSite(t, program)}
	archive, err := zip.OpenReader(file)
	must(t, err)
	must(t, errors.Join(os.CopyFS(f.dir, archive), archive.Close()))
	must(t, filepath.WalkDir(f.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return os.Chmod(path, 0o600) // key files must not be readable by others
	}))
	must(t, json.Unmarshal(f.read("want.json"), &f.manifest))
	return f
}

// isReplayable reports whether the current binary can execute all blocks. Only 6d8a5e8f accepted other values.
func (f fixture) isReplayable() bool { return f.Commit != "6d8a5e8f" }

func TestStoredDataOpens(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	t.Parallel()
	program := buildNotes(t, ".", "./notes")
	files, err := filepath.Glob("testdata/format-*.zip")
	if err != nil || len(files) < 2 {
		t.Fatalf("want a fixture for each release, found %q (error: %v)", files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			reserve(t, unpack(t, file, program).Hosts)
			t.Run("cluster", func(t *testing.T) { unpack(t, file, program).testCluster() })
			t.Run("exports", func(t *testing.T) { unpack(t, file, program).testExports() })
			t.Run("backup", func(t *testing.T) { unpack(t, file, program).testBackup() })
			t.Run("recovery", func(t *testing.T) { unpack(t, file, program).testRecovery() })
		})
	}
}

// testCluster starts the nodes on their directories, and continues the chain.
func (f fixture) testCluster() {
	f.run("config check --local --config %s", config("node1"))
	f.start(allNodes...)
	f.awaitReady(allNodes...)
	f.checkProofs()
	for _, node := range allNodes {
		f.checkResponses(node, f.Responses)
	}
	f.checkIndex()
	format := strings.TrimSpace(string(f.read("cluster/node1/data/format")))
	if recorded, _ := filepath.Glob("testdata/format-" + format + "-*.zip"); len(recorded) == 0 {
		f.t.Errorf("no fixture has the current format %s: commit, and run `make fixture`", format)
	}

	// A running node with an earlier format must not be restarted on its own.
	formatFile := f.path("cluster/node1/data/format")
	must(f.t, os.WriteFile(formatFile, []byte("7\n"), 0o600))
	f.mustFail("stop all nodes", "check --stop node1 --config %s", config("node1"))
	must(f.t, os.WriteFile(formatFile, []byte(format+"\n"), 0o600))

	// A new index and a new member must be able to take in every old block too.
	f.stop(indexer, "node3")
	f.run("block verify --config %s", config("node3"))
	must(f.t, errors.Join(os.RemoveAll(f.path("cluster/indexer1/data")), os.RemoveAll(f.path("cluster/node3/data"))))
	if !f.isReplayable() {
		var last struct{ Hash string }
		must(f.t, json.Unmarshal(f.Responses[fmt.Sprint("/v1/blocks/", f.Height)], &last))
		f.run("config set --config %s sync.mode state sync.pin.height %d sync.pin.hash %s", config(indexer), f.Height,
			last.Hash)
	}
	f.start(indexer, "node3")
	f.awaitReady(indexer, "node3")
	f.checkIndex()
	f.checkResponses("node3", f.Responses)

	api := f.api("node3")
	if height, err := f.send(api, f.payment("last")); err != nil || height != f.Height {
		f.t.Errorf("the repeated payment is in block %d, want %d (error: %v)", height, f.Height, err)
	}
	for name := range unusualNotes {
		_, err := f.send(api, "erase --name "+name)
		must(f.t, err)
	}
	for file, account := range f.Keys {
		if got := f.run("key show --key %s", file); !strings.Contains(got, account) {
			f.t.Errorf("%s contains the key %s, want %s", file, got, account)
		}
	}
	f.run("tx transfer --api %s --key encrypted.key.json --to %s --amount 1 --idempotency-key back", api,
		f.Keys["plain.key.json"])
	f.run("key rotate-processor --config %s", config("node1"))
	f.run("backup --config %s", config("node1"))
	f.run("backup verify --from store --key backup.key")
}

// checkResponses waits until the node returns everything that the release returned.
func (f fixture) checkResponses(node string, want map[string][]byte) {
	f.t.Helper()
	api := f.api(node)
	for _, path := range slices.Sorted(maps.Keys(want)) {
		f.await(func() error {
			got, err := f.get(api + path)
			want := want[path]
			if strings.HasPrefix(path, "/v1/maps/") { // unlike an event, a map's value is encoded anew
				want = bytes.ReplaceAll(want, []byte("\u2028"), []byte(`\u2028`))
			}
			if err == nil && !contains(got, want) {
				err = fmt.Errorf("%s returns for %s\n%.3000q, want\n%.3000q", node, path, got, want)
			}
			return err
		})
	}
}

// contains reports whether got equals want byte for byte, except that its objects may have additional fields.
func contains(got, want json.RawMessage) bool {
	var gotFields, wantFields map[string]json.RawMessage
	var gotItems, wantItems []json.RawMessage
	switch {
	case bytes.Equal(got, want):
		return true
	case json.Unmarshal(got, &gotFields) == nil && json.Unmarshal(want, &wantFields) == nil:
		maps.DeleteFunc(gotFields, func(name string, _ json.RawMessage) bool { return wantFields[name] == nil })
		return maps.EqualFunc(gotFields, wantFields, contains)
	default:
		return json.Unmarshal(got, &gotItems) == nil && json.Unmarshal(want, &wantItems) == nil &&
			slices.EqualFunc(gotItems, wantItems, contains)
	}
}

// checkProofs verifies the receipts that the release returned, and the notes, against the signed blocks.
func (f fixture) checkProofs() {
	f.t.Helper()
	genesis, err := chain.ParseGenesis(f.read("cluster/genesis.json"))
	must(f.t, err)
	c, err := client.New([]string{f.api("node1")}, client.Options{Signers: genesis.Signers()})
	must(f.t, err)
	defer c.Close()
	for path, body := range f.Responses {
		if strings.HasPrefix(path, "/v1/transactions/") {
			var receipt client.Receipt
			must(f.t, json.Unmarshal(body, &receipt))
			if err := c.VerifyReceipt(f.t.Context(), receipt); err != nil {
				f.t.Errorf("verify %.300q: %v", body, err)
			}
		}
	}
	for name := range unusualNotes {
		if _, err := c.ProvenMapEntry(f.t.Context(), "notes", name); err != nil {
			f.t.Errorf("prove the note %s: %v", name, err)
		}
	}
}

func (f fixture) checkIndex() {
	f.t.Helper()
	f.checkResponses(indexer, f.IndexResponses)
	for query, want := range f.Rows {
		f.await(func() error {
			got, err := f.query(query)
			if err == nil && !slices.Equal(got, want) {
				err = fmt.Errorf("%s returns\n%.300q, want\n%.300q", query, got, want)
			}
			return err
		})
	}
	// One event that SQLite cannot parse would break every query of the column.
	_, err := f.query("SELECT fields ->> 'data' FROM event_log")
	must(f.t, err)
}

// testExports imports the release's exports, and exports its directories again.
func (f fixture) testExports() {
	for _, name := range []string{"first", "state"} {
		f.run("block import --genesis cluster/genesis.json --data-dir %s --in %[1]s.export", name)
		f.run("block verify --genesis cluster/genesis.json --data-dir %s", name)
	}
	const importAll = "block import --genesis cluster/genesis.json --data-dir all --in all.export"
	if f.isReplayable() {
		f.run(importAll)
	} else {
		f.mustFail("`block export --state`", importAll)
	}
	f.run("block export --genesis cluster/genesis.json --data-dir first --out first.again")
	f.checkSameExport("first.again", "first.export")
	for _, node := range allNodes {
		f.run("block convert --config %s", config(node))
		f.run("block verify --config %s", config(node))
	}
	f.run("block export --config %s --out all.again", config("node1"))
	f.checkSameExport("all.again", "all.export")

	// A node that starts from the state gets the older blocks from the history.
	must(f.t, errors.Join(os.RemoveAll(f.path("cluster/node1/data")), os.Remove(f.path("cluster/node1/node1.member"))))
	f.run("recover start --config %s --chain-id %s --lost node2,node3 --from state.export --force stale",
		config("node1"), chainID)
	f.start("node1")
	f.await(func() error {
		_, err := f.try("block import --config %s --in history.export", config("node1"))
		return err
	})
	f.checkBlocks("node1", f.Replayable+len(unusualNotes))
}

func (f fixture) checkSameExport(got, want string) {
	f.t.Helper()
	if !bytes.Equal(f.decompress(got), f.decompress(want)) {
		f.t.Errorf("%s differs from %s", got, want)
	}
}

// decompress returns the data in the frames of an export, because zstd's output changes with its version.
func (f fixture) decompress(export string) (data []byte) {
	f.t.Helper()
	const sizeAt, headBytes, checksumBytes = 9, 13, 8 // see package archive
	decoder, err := zstd.NewReader(nil)
	must(f.t, err)
	defer decoder.Close()
	for _, frames, _ := bytes.Cut(f.read(export), []byte("\n")); len(frames) > 0; {
		end := headBytes + int(binary.BigEndian.Uint32(frames[sizeAt:]))
		data, err = decoder.DecodeAll(frames[headBytes:end], data)
		must(f.t, err)
		frames = frames[end+checksumBytes:]
	}
	return data
}

// checkBlocks checks the node's blocks up to the given height.
func (f fixture) checkBlocks(node string, height int) {
	f.t.Helper()
	blocks := map[string][]byte{}
	for h := 1; h <= height; h++ {
		path := fmt.Sprint("/v1/blocks/", h)
		blocks[path] = f.Responses[path]
	}
	f.checkResponses(node, blocks)
}

// testBackup restores the backup on a new machine, with all of its blocks.
func (f fixture) testBackup() {
	f.run("backup verify --from store --key backup.key")
	var restored struct{ Backup struct{ To int } }
	out := f.run("restore --from store --key backup.key --hosts %s --out new --json", f.Hosts[0])
	must(f.t, json.Unmarshal([]byte(out), &restored))
	if restored.Backup.To <= f.Replayable {
		f.t.Fatalf("the backup ends at block %d, want the blocks after %d too: %s", restored.Backup.To, f.Replayable, out)
	}
	f.run("recover start --config new/node1/config.json --chain-id %s --restored new/restored", chainID)
	f.start("new/node1")
	blocks, err := f.command("backup blocks --from store --key backup.key").Output()
	must(f.t, errors.Join(err, os.WriteFile(f.path("blocks"), blocks, 0o600)))
	f.await(func() error {
		_, err := f.try("block import --config new/node1/config.json --in blocks")
		return err
	})
	f.checkBlocks("new/node1", restored.Backup.To)
}

// testRecovery forms a new cluster from the directory of the processor that was killed, and the indexer's directory.
func (f fixture) testRecovery() {
	f.run("block convert --genesis cluster/genesis.json --data-dir cluster/indexer1/data")
	f.run("recover start --config %s --chain-id %s --lost node1,node2 --from cluster/indexer1/data", config("node3"),
		chainID)
	f.start("node3")
	f.checkBlocks("node3", f.Height)
}
