package provision

import (
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

func TestInitLayout(t *testing.T) {
	for name, opts := range map[string]InitOptions{
		"three_nodes": {Nodes: 3, Fund: map[string]map[string]string{keyA: {"native": "1000000"}}},
		"hosts": {
			Hosts: []string{"10.0.0.1", "host-b.example", "fd00::3"}, ChainID: "my-chain", BasePort: 9000,
			Listeners: KofN{2, 3}, Approvers: KofN{1, 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			golden(t, filepath.Join("testdata", name+".txt"), dump(t, testCluster(t, opts)))
		})
	}
}

// dump lists all files under dir with their modes and contents.
func dump(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	out.WriteString(
		"What baton init writes, with keys from a fixed source: " +
			"`go test ./config/provision -update` rewrites this file.\n")
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		fmt.Fprintf(&out, "== %v %s\n", info.Mode(), name)
		if d.IsDir() {
			return nil
		}
		data, err := os.ReadFile(path)
		if pemBlock, _ := pem.Decode(data); pemBlock != nil { // its key does not come from the fixed source
			data = []byte(pemBlock.Type + "\n")
		}
		out.Write(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestOpenAcceptsInitOutput(t *testing.T) {
	for name, opts := range map[string]InitOptions{
		"one":   {Nodes: 1},
		"three": {},
		"five":  {Nodes: 5, BasePort: 20000, Listeners: KofN{2, 3}},
		"hosts": {Hosts: []string{"10.0.0.1", "10.0.0.2", "::1"}},
		"many":  {Nodes: 64, BasePort: 64903},
	} {
		t.Run(name, func(t *testing.T) {
			opts.Out = t.TempDir() // an existing, empty directory
			res, err := Init(baton, opts)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.HasPrefix(res.ChainID, "baton-") || len(res.ChainID) != len("baton-")+8 {
				t.Errorf("chain id %q", res.ChainID)
			}
			for _, path := range res.Configs {
				n, err := baton.Open(path)
				if err != nil {
					t.Fatal(err)
				}
				if err := n.CheckProcessorKey(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestInitErrors(t *testing.T) {
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "x"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Init(baton, InitOptions{Out: full, Nodes: 1}); !errors.Is(err, ErrNotEmpty) ||
		!strings.Contains(err.Error(), full) {
		t.Errorf("directory that is not empty: %v", err)
	}
	for name, tt := range map[string]struct {
		opts InitOptions
		want string
	}{
		"no out":     {InitOptions{}, "out is"},
		"too many":   {InitOptions{Out: "x", Nodes: 65}, "nodes is 65"},
		"negative":   {InitOptions{Out: "x", Nodes: -1}, "nodes is -1"},
		"ports":      {InitOptions{Out: "x", BasePort: 65530}, "base-port is 65530"},
		"port":       {InitOptions{Out: "x", BasePort: -1}, "base-port is -1"},
		"hosts":      {InitOptions{Out: "x", Nodes: 3, Hosts: []string{"a"}}, "hosts is \"a\""},
		"host twice": {InitOptions{Out: "x", Hosts: []string{"A", "a"}}, "a different host for each node"},
		"host port":  {InitOptions{Out: "x", Hosts: []string{"a:1"}}, "hosts is \"a:1\""},
		"wildcard":   {InitOptions{Out: "x", Hosts: []string{"0.0.0.0"}}, "hosts is"},
		"chain":      {InitOptions{Out: "x", ChainID: "a b"}, "chain-id is"},
		"fund key": {
			InitOptions{Out: "x", Fund: map[string]map[string]string{"ab": {"native": "1"}}},
			"fund is \"ab\"",
		},
		"fund amount": {
			InitOptions{Out: "x", Fund: map[string]map[string]string{keyA: {"native": "1.5"}}},
			keyA + " is \"1.5\"",
		},
		"out is no path": {InitOptions{Out: filepath.Join(full, "x", "y")}, "not a directory"},
	} {
		_, err := Init(baton, tt.opts)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
	if _, err := os.Stat("x"); err == nil {
		t.Error("a refused init made its directory")
	}
}

func TestInitCleansUpAfterFailure(t *testing.T) {
	out := t.TempDir()
	// Block 0 is executed after the listeners' keys have been written, so this failure has files to clean up.
	opts := InitOptions{Out: out, Listeners: KofN{2, 3}, ChainVersion: "other", Apps: []chain.App{chain.Ledger()}}
	if _, err := Init(baton, opts); !errors.Is(err, statemachine.ErrNoCode) {
		t.Fatalf("got %v, want the error from executing block 0", err)
	}
	if entries, err := os.ReadDir(out); err != nil || len(entries) > 0 {
		t.Errorf("left %v, %v", entries, err)
	}
}

func TestParseKofN(t *testing.T) {
	for text, want := range map[string]KofN{"2/3": {2, 3}, "1/1": {1, 1}, "64/64": {64, 64}} {
		if got, err := ParseKofN(text); err != nil || got != want {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "3", "0/3", "4/3", "1/65", "a/b", "1/2/3", "-1/3"} {
		if got, err := ParseKofN(text); err == nil {
			t.Errorf("%q was read as %v", text, got)
		}
	}
}

// With Systemd set, each node's directory is self-contained, because it is copied to /etc/baton on its host.
func TestInitSystemd(t *testing.T) {
	out := filepath.Join(t.TempDir(), "cluster")
	hosts := []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
	for _, shared := range []InitOptions{{}, {Hosts: hosts, Replicas: 1}, {Hosts: hosts, Indexers: 1}} {
		shared.Out = out
		shared.Systemd = true
		if _, err := Init(baton, shared); err == nil || !strings.Contains(err.Error(), "one node per machine") {
			t.Errorf("%+v: %v", shared, err)
		}
	}
	res, err := Init(baton, InitOptions{Out: out, Hosts: hosts, Systemd: true})
	if err != nil {
		t.Fatal(err)
	}
	moved := filepath.Join(t.TempDir(), "etc")
	if err := os.CopyFS(moved, os.DirFS(filepath.Dir(res.Configs[1]))); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(out); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"node.json", "processor.json", "key.pem"} { // CopyFS does not copy modes
		if err := os.Chmod(filepath.Join(moved, "keys", key), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n, err := baton.Open(filepath.Join(moved, "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	if p := n.Config.Paths(); p.MetaDir != "/var/lib/baton" || p.DataDir != "/var/lib/baton/data" ||
		p.Genesis != filepath.Join(moved, "genesis.json") {
		t.Errorf("paths %+v", p)
	}
}

func TestPermissionOutsideDataDir(t *testing.T) {
	out := t.TempDir()
	if _, err := Init(baton, InitOptions{Out: out, Nodes: 3, ChainID: "demo", BasePort: 7000}); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(out, "node1")
	link := filepath.Join(out, "link")
	if err := os.Symlink(filepath.Join(dir, "data"), link); err != nil {
		t.Fatal(err)
	}
	for _, dataDir := range []string{"data", link, t.TempDir()} {
		t.Setenv("BATON_DATA_DIR", dataDir)
		n, err := baton.Open(filepath.Join(dir, "config.json"))
		if err == nil {
			err = RemoveUnusedBootstrapFile(n)
		}
		_, gone := os.Stat(filepath.Join(dir, "data", "bootstrap"))
		if same := dataDir == "data" || dataDir == link; err != nil || (gone == nil) != same {
			t.Errorf("data_dir %s: %v, the permission: %v", dataDir, err, gone)
		}
	}
}

func TestParseRoundTripsInitOutput(t *testing.T) {
	path := filepath.Join(testCluster(t, InitOptions{Nodes: 3}), "node1", configName)
	cfg, err := baton.Parse(contentOf(t, path), "/etc/baton")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.ID != "node1" || cfg.Listen != "127.0.0.1:7000" || cfg.API.Listen != "127.0.0.1:7002" {
		t.Errorf("unexpected config: %+v", cfg)
	}
	if got := cfg.Election.DemoteAfter.Std(); got != 10*time.Minute {
		t.Errorf("demote_after = %v", got)
	}
	if cfg.Limits != config.DefaultConfig().Limits {
		t.Errorf("limits = %+v", cfg.Limits)
	}
	if cfg.State != config.DefaultConfig().State || cfg.Retention != (settings.Retention{}) {
		t.Errorf("state = %+v, retention = %+v", cfg.State, cfg.Retention)
	}
	want := config.Paths{
		DataDir: "/etc/baton/data", MetaDir: "/etc/baton", Genesis: "/etc/genesis.json",
		NodeKey: "/etc/baton/keys/node.json", ProcessorKey: "/etc/baton/keys/processor.json",
	}
	if got := cfg.Paths(); got != want {
		t.Errorf("paths = %+v, want %+v", got, want)
	}
}

// The example configs are valid and match the output of `init --systemd`, with fixed values in place of the random keys
// and the creation time. With -update, the test regenerates them.
func TestExamples(t *testing.T) {
	publicKey, created := regexp.MustCompile(`[0-9a-f]{64}`), regexp.MustCompile(`"created": ".*"`)
	for name, size := range map[string]int{"three-nodes": 3, "five-nodes": 5} {
		// A hash stands in for each generated public key, so nobody knows a private key for the examples.
		placeholders := map[string]string{keyA: keyA}
		placeholder := func(key string) string {
			if placeholders[key] == "" {
				placeholders[key] = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, name, len(placeholders))))
			}
			return placeholders[key]
		}
		opts := InitOptions{
			Out: filepath.Join(t.TempDir(), name), ChainID: "mychain", Systemd: true,
			Fund: map[string]map[string]string{keyA: {"native": "1000000"}},
		}
		files := []string{"genesis.json"}
		for i := range size {
			opts.Hosts = append(opts.Hosts, fmt.Sprint("10.0.0.", i+1))
			files = append(files, fmt.Sprintf("node%d/config.json", i+1))
		}
		if _, err := Init(baton, opts); err != nil {
			t.Fatal(err)
		}
		for i, file := range files {
			example := filepath.Join("../examples", name, file)
			fresh, err := os.ReadFile(filepath.Join(opts.Out, file))
			if err != nil {
				t.Fatal(err)
			}
			text := publicKey.ReplaceAllStringFunc(string(fresh), placeholder)
			golden(t, example, created.ReplaceAllString(text, `"created": "2026-12-27T20:46:40Z"`))
			if i == 0 {
				_, err = baton.LoadGenesis(example)
			} else {
				_, err = baton.Load(example)
			}
			if err != nil {
				t.Error(err)
			}
		}
	}
}

func TestOversizedGenesisIsNotWritten(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	path := filepath.Join(t.TempDir(), config.GenesisName)
	err := writeGenesis(path, &chain.Genesis{ChainID: strings.Repeat("x", config.MaxGenesisBytes)})
	if _, errStat := os.Stat(path); err == nil || errStat == nil {
		t.Errorf("got %v, want an error and no file", err)
	}
}
