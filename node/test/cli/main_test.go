package cli

import (
	"bytes"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	example "github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	_ "github.com/baton-ha/baton/node/modules/demo"
	_ "github.com/baton-ha/baton/node/modules/index"
	_ "github.com/baton-ha/baton/node/modules/s3"
)

// asBaton is set in the environment of processes that must run as baton.
const asBaton = "TEST_AS_BATON"

// TestMain lets the test binary act as baton, for commands that re-execute their own binary.
func TestMain(m *testing.M) {
	modules := cmdutil.Registered()
	switch os.Getenv(asBaton) {
	case "":
	case "rows":
		rootcmd.New("baton", modules, newRowsApp()).Main()
	case "oops":
		rootcmd.New("baton", modules, newOops("oops-1")).Main()
	case "oops, changed":
		rootcmd.New("baton", modules, changedOops()).Main()
	case "oops, seeded":
		app := newOops("oops-1")
		app.Genesis = seedOops
		rootcmd.New("baton", modules, app).Main()
	case "oops, working":
		app := newOops("oops-1")
		app.Handlers[3] = chain.Uses(chain.NewMap[chain.PublicKey, uint64]("scores"))
		app.Worker = oopsWorker{}
		rootcmd.New("baton", modules, app).Main()
	case "shop":
		rootcmd.New("baton", modules, example.New()).Main()
	case crashingRelease:
		newCrashingRelease(modules).Main()
	case lenientRelease:
		newLenientRelease(modules).Main()
	case "oops, next":
		rootcmd.New("baton", modules, newOops("oops-2"), newOops("oops-1")).Main()
	default:
		rootcmd.New("baton", modules, chain.Ledger()).Main()
	}
	if err := os.Setenv(asBaton, "1"); err != nil {
		panic(err)
	}
	// Hide any development chain that the user is running.
	if err := os.Setenv("XDG_STATE_HOME", os.DevNull); err != nil {
		panic(err)
	}
	m.Run()
}

// batonProgram returns the program with the built-in ledger.
func batonProgram() *rootcmd.CLI { return rootcmd.New("baton", cmdutil.Registered(), chain.Ledger()) }

func baton(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	return clitest.Run(t, batonProgram(), args...)
}

func mustSucceed(t *testing.T, args ...string) string {
	t.Helper()
	return clitest.MustSucceed(t, batonProgram(), args...)
}

func mustFail(t *testing.T, args ...string) string {
	t.Helper()
	return clitest.MustFail(t, batonProgram(), args...)
}

// cluster initializes a new cluster, and returns its directory and the config file of its first node.
func cluster(t *testing.T, args ...string) (dir, configFile string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "cluster")
	mustSucceed(t, append([]string{"init", "--out", dir}, args...)...)
	return dir, filepath.Join(dir, "node1", "config.json")
}

// closedURL returns a URL on which nothing is listening.
func closedURL() string {
	s := httptest.NewServer(http.NotFoundHandler())
	defer s.Close()
	return s.URL
}

func TestUsageErrorsAreOneLine(t *testing.T) {
	_, conf := cluster(t)
	for _, tt := range []struct {
		args string
		want string
	}{
		{"bogus", "bogus"},
		{"stat", "stat"},
		{"key", "want one of new, show"},
		{"key bogus", "unknown command \"bogus\""},
		{"leader bogus", "want one of transfer"},
		{"--bogus", "--bogus"},
		{"init", "out"},
		{"init --out x --nodes zero", "--nodes"},
		{"init --out x --nodes 0", "--nodes is 0"},
		{"init --out x --fund abc", "--fund is \"abc\""},
		{"init --out x --fund ab=1", "fund is \"ab\""},
		{"init --out x --fund a=1 --fund A=2", "twice"},
		{"init --out x --listeners 3/2", "--listeners"},
		{"init --out x --approvers 3", "--approvers"},
		{"init extra --out x", "extra"},
		{"config check", "config"},
		{"config check --config none.json", "none.json"},
		{"key show", "key"},
		{"key show --key none.json", "none.json"},
		{"status", "api"},
		{"status --api x --config y", "api"},
		{"status --api ftp://x", "ftp://x"},
		{"status --config none.json", "none.json"},
		{"demo --dir .", "directory is not empty"},
		{"status --timeout 0s --api http://127.0.0.1:1", "--timeout is 0s"},
		{"block show", "arg"},
		{"block show 1 2", "usage: baton block show HEIGHT"},
		{"block show high --api http://127.0.0.1:1", "invalid height \"high\""},
		{"block show -1 --api http://127.0.0.1:1", "-1"},
		{"block verify", "genesis"},
		{"block verify --genesis none.json --data-dir none", "none.json"},
		{"leader transfer", "config"},
		{"leader transfer --config " + conf, "no node is listening on the admin socket"},
		{"member list --config " + conf, "no node is listening on the admin socket"},
		{"member add --id node4 --addr 10.0.0.4:7000 --config " + conf, "requires --key"},
		{"member add --id node4 --addr 10.0.0.4:7000 --key 12zz --config " + conf, "64 hex digits"},
		{"member add --id node4 --key " + receiver + " --config " + conf, "--key requires --addr"},
		{"member add --id node4,node5 --host a --out a,b --config " + conf, "one --host and one --out for each --id"},
		{"member add --id node4 --files-only --config " + conf, "one --host and one --out for each --id"},
		{"member add --id node4 --host a --out x --key 12 --config " + conf, "--key applies only to a node that"},
		{"member add --id node4 --host a --out x --config " + conf, "no node is listening on the admin socket"},
		{
			"member add --id node4 --host 127.0.0.1 --out x --files-only --config " + conf,
			"node1 already uses the address",
		},
		{"member add --config " + conf, "required flag(s) \"id\""},
		{"member remove --id= --config " + conf, "specify a member"},
		{"tx transfer --api http://x", "required"},
		{"tx transfer --api http://x --key k --to ab --amount 1", "--to"},
		{"tx transfer --api http://x --key k --amount 1.5 --to " + strings.Repeat("cd", 32), "--amount"},
		{"tx transfer --api http://x --key none.json --amount 1 --to " + strings.Repeat("cd", 32), "none.json"},
		{"tx send --api http://x --key k --message []", "--message"},
		{"tx send --api http://x --key k --message {}", "--message"},
	} {
		clitest.MustContain(t, mustFail(t, strings.Fields(tt.args)...), tt.want)
	}
	if _, err := os.Stat("x"); err == nil {
		t.Error("a refused init wrote something")
	}
}

func TestVersion(t *testing.T) {
	clitest.MustContain(t, mustSucceed(t, "version"), "baton dev (go")
	var v map[string]string
	clitest.ReadJSON(t, mustSucceed(t, "version", "--json"), &v)
	if v["version"] != "dev" {
		t.Errorf("version = %v", v)
	}
}

func TestInitAndConfigCheck(t *testing.T) {
	dir, conf := cluster(t, "--nodes", "5", "--base-port", "8000", "--chain-id", "here", "--listeners", "2/3")
	clitest.MustContain(t, mustSucceed(t, "config", "check", "--config", conf), "node1", "cluster size 5", "here")
	var res struct {
		OK      bool   `json:"ok"`
		ChainID string `json:"chain_id"`
		Config  struct {
			ID  string `json:"id"`
			API struct {
				Listen string `json:"listen"`
			} `json:"api"`
		} `json:"config"`
	}
	clitest.ReadJSON(t, mustSucceed(t, "config", "check", "--json", "--config", filepath.Join(dir, "node5/config.json")), &res)
	if !res.OK || res.ChainID != "here" || res.Config.ID != "node5" || res.Config.API.Listen != "127.0.0.1:8042" {
		t.Errorf("config check = %+v", res)
	}
	clitest.MustContain(t, mustFail(t, "init", "--out", dir), dir, "not empty")

	var made struct {
		Configs []string `json:"configs"`
		APIURLs []string `json:"api_urls"`
	}
	clitest.ReadJSON(t, mustSucceed(t, "init", "--json", "--hosts", "10.0.0.1,10.0.0.2", "--out",
		filepath.Join(t.TempDir(), "h")),
		&made)
	if len(made.Configs) != 2 || made.APIURLs[1] != "https://10.0.0.2:7002" {
		t.Errorf("init = %+v", made)
	}
}

// The first start rules out a bridge for good, so a user who has not read the bridge's guide must learn that here.
func TestInitHelpMentionsTheBridge(t *testing.T) {
	clitest.MustContain(t, mustSucceed(t, "init", "--help"), "without a bridge", "bridge/README.md")
}

// init prints the commands that start the nodes.
func TestInitPrintsStartCommands(t *testing.T) {
	for name, tt := range map[string]struct {
		args []string
		want string // DIR stands for the output directory
	}{
		"loopback": {nil, "  baton run --config DIR/node2/config.json    # http://127.0.0.1:7012"},
		"hosts": {
			[]string{"--hosts", "10.0.0.1,10.0.0.2,10.0.0.3"},
			"  baton run --config DIR/node2/config.json    # https://10.0.0.2:7002",
		},
		"bootstrap": {[]string{"--hosts", "10.0.0.1"}, "  baton bootstrap --config DIR/node1/config.json"},
		"clients": {
			[]string{"--hosts", "10.0.0.1"}, "  export SSL_CERT_FILE=DIR/ca.pem BATON_TOKEN=file:DIR/client.token",
		},
		"units": {
			[]string{"--systemd", "--hosts", "10.0.0.1,10.0.0.2,10.0.0.3"},
			"follow operating/deploy.md in /usr/share/doc/baton",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "new")
			mustRemark(t, append([]string{"init", "--out", dir}, tt.args...),
				strings.ReplaceAll(tt.want, "DIR", dir)+"\n")
		})
	}
}

func TestConfigCheckErrors(t *testing.T) {
	for name, tt := range map[string]struct {
		corrupt func(dir, conf string) error
		want    []string
	}{
		"unknown key": {
			func(_, conf string) error { return replace(conf, `"api": {`, `"api": {"lisen": 1,`) },
			[]string{"api.lisen", "unknown key"},
		},
		"duplicate key": {
			func(_, conf string) error { return replace(conf, `"id": "node1"`, `"id": "node1", "id": "node1"`) },
			[]string{"id", "duplicate"},
		},
		"bad values": {
			func(_, conf string) error { return replace(conf, `"api"`, `"election": {"expect": 1}, "api"`) },
			[]string{"election.expect is 1"},
		},
		"two bad values": {func(_, conf string) error {
			return replace(conf, `"api"`, `"log": {"level": "loud"}, "election": {"expect": 9}, "api"`)
		}, []string{"election.expect is 9", "; log.level is \"loud\""}},
		"open key": {
			func(dir, _ string) error { return os.Chmod(filepath.Join(dir, "node1/keys/node.json"), 0o644) },
			[]string{"node1/keys/node.json", "chmod 600"},
		},
		"not a peer": {
			func(_, conf string) error {
				return replace(conf, `  "id": "node1"`, `  "id": "node9"`)
			},
			[]string{"id is \"node9\"", "peers"},
		},
		"foreign processor key": {func(dir, _ string) error {
			return os.Rename(filepath.Join(dir, "node2/keys/node.json"),
				filepath.Join(dir, "node1/keys/processor.json"))
		}, []string{"keys/processor.json", "genesis.json"}},
		"no genesis": {
			func(dir, _ string) error { return os.Remove(filepath.Join(dir, "genesis.json")) },
			[]string{"genesis.json", "no such file"},
		},
		"not json": {
			func(_, conf string) error { return replace(conf, `"api": {`, `"api" {`) },
			[]string{"config.json", "not JSON"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, conf := cluster(t)
			if err := tt.corrupt(dir, conf); err != nil {
				t.Fatal(err)
			}
			clitest.MustContain(t, mustFail(t, "config", "check", "--config", conf), tt.want...)
		})
	}
}

// replace applies old, new string pairs to a file. It returns an error if the file does not change.
func replace(path string, pairs ...string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	changed := strings.NewReplacer(pairs...).Replace(string(data))
	if changed == string(data) {
		return os.ErrInvalid
	}
	return os.WriteFile(path, []byte(changed), 0o600)
}

func TestConfigCheckEnvironment(t *testing.T) {
	_, conf := cluster(t)
	t.Setenv("BATON_API_LISTEN", "nowhere")
	clitest.MustContain(t, mustFail(t, "config", "check", "--config", conf), "api.listen is \"nowhere\"")
}

func TestKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", path))
	if len(pub) != 64 {
		t.Errorf("public key %q", pub)
	}
	if shown := strings.TrimSpace(mustSucceed(t, "key", "show", "--key", path)); shown != pub {
		t.Errorf("shown %q, made %q", shown, pub)
	}
	var shown map[string]string
	clitest.ReadJSON(t, mustSucceed(t, "key", "show", "--json", "--key", path), &shown)
	if !maps.Equal(shown, map[string]string{"type": "ed25519", "public_key": pub, "file": path}) {
		t.Errorf("shown %+v", shown)
	}
	before, _ := os.ReadFile(path)
	clitest.MustContain(t, mustFail(t, "key", "new", "--out", path), path, "will not be overwritten")
	if after, _ := os.ReadFile(path); !bytes.Equal(before, after) {
		t.Error("the key was overwritten")
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "key", "show", "--key", path), path, "chmod 600")

	printed := filepath.Join(t.TempDir(), "printed.json")
	if err := os.WriteFile(printed, []byte(mustSucceed(t, "key", "new")), 0o600); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, "key", "show", "--key", printed)
}
