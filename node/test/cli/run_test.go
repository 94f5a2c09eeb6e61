package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/processor"
)

// at returns the API URL of the node on host.
func at(host string) string { return fmt.Sprintf("http://%s:7002", host) }

// words collapses each run of white space in text to a single space.
func words(text string) string { return strings.Join(strings.Fields(text), " ") }

// running is a `baton run` command that executes in the test process.
type running struct {
	stop   context.CancelFunc
	code   chan int
	stderr bytes.Buffer // safe to read only after wait
}

func start(t *testing.T, configFile string, flags ...string) *running {
	t.Helper()
	return startProgram(t, batonProgram(), configFile, flags...)
}

func startProgram(t *testing.T, p *rootcmd.CLI, configFile string, flags ...string) *running {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &running{stop: cancel, code: make(chan int, 1)}
	go func() {
		r.code <- p.Execute(ctx, append([]string{"run", "--config", configFile}, flags...), &bytes.Buffer{}, &r.stderr)
	}()
	t.Cleanup(cancel)
	return r
}

// wait stops the node and returns its exit status and its log.
func (r *running) wait(t *testing.T) (code int, stderr string) {
	t.Helper()
	r.stop()
	select {
	case code := <-r.code:
		return code, r.stderr.String()
	case <-time.After(3 * time.Minute):
		t.Fatal("the node does not stop")
		return 0, ""
	}
}

func TestRunServesUntilItIsStopped(t *testing.T) {
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(mustSucceed(t, "key", "new", "--out", me))
	host := clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host, "--fund", pub+"=100")
	url := at(host)

	node := start(t, conf)
	transfer := []string{"tx", "transfer", "--api", url, "--key", me, "--to", receiver, "--amount", "30"}
	clitest.MustContain(t, mustSucceed(t, transfer...), "block 1") // waits for the node to start
	clitest.MustContain(t, words(mustSucceed(t, "status", "--config", conf, "--wait", "2m")), "OK: 1 of 1 voters", "* node1",
		"leader 1 0")
	clitest.MustContain(t, mustSucceed(t, "member", "list", "--config", conf), "node1")
	clitest.MustContain(t, mustSucceed(t, "block", "show", "latest", "--config", conf), "(verified)", receiver)

	// A running node exports only signed blocks. Retry, because a signature is stored shortly after its block.
	live, still := filepath.Join(t.TempDir(), "live"), filepath.Join(t.TempDir(), "still")
	for startedAt := time.Now(); ; {
		err := batonProgram().Execute(t.Context(), []string{"block", "export", "--out", live, "--config", conf},
			io.Discard, io.Discard)
		if err == 0 || time.Since(startedAt) > 3*time.Minute {
			break
		}
	}
	clitest.MustContain(t, mustFail(t, "block", "import", "--in", live, "--config", conf), "in use")
	zero := awaitStatus(t, url, "the node answers", func(api.Status) bool { return true }).Genesis

	// Starting a second node on the same directory fails with a one-line error.
	clitest.MustContain(t, mustFail(t, "run", "--config", conf), filepath.Join(dir, "node1/data"), "in use")
	code, log := node.wait(t)
	if code != 0 || strings.Contains(log, "baton:") {
		t.Errorf("status %d, log:\n%s", code, log)
	}
	clitest.MustContain(t, mustSucceed(t, "block", "verify", "--execute", "--config", conf), "1 signed", "1 transaction\n")

	// A stopped node exports the same chain, and both files can be imported into another directory.
	clitest.MustContain(t, mustSucceed(t, "block", "export", "--out", still, "--config", conf), "blocks 1 to 1", "1 transaction")
	genesis := filepath.Join(dir, "genesis.json")
	for _, file := range []string{live, still} {
		fresh := filepath.Join(t.TempDir(), "data")
		half := filepath.Join(t.TempDir(), "half")
		whole, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(half, whole[:len(whole)-9], 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, mustFail(t, "block", "import", "--in", half, "--data-dir", fresh, "--genesis", genesis),
			half,
			"import a complete file of the same chain")
		clitest.MustContain(t, mustSucceed(t, "block", "import", "--in", file, "--data-dir", fresh, "--genesis", genesis),
			"blocks 1 to 1")
		clitest.MustContain(t, mustSucceed(t, "block", "verify", "--execute", "--data-dir", fresh, "--genesis", genesis),
			"1 signed",
			"1 transaction\n")
		clitest.MustContain(t, mustFail(t, "block", "import", "--in", file, "--data-dir", fresh, "--genesis", genesis),
			"not empty")
	}

	// A binary that contains only a later version of the application can still export and verify the directory.
	later := rootcmd.New("baton", cmdutil.Registered(), chain.Renamed(chain.Ledger(), []string{"later"})...)
	fill := []string{"import", "--in", still, "--data-dir", filepath.Join(t.TempDir(), "data")}
	for want, args := range map[string][]string{
		"blocks 1 to 1":             {"export", "--out", still + "2"},
		"1 signed":                  {"verify"},
		"this binary lacks":         {"verify", "--execute"},
		"starts with a later state": fill,
	} {
		_, stdout, stderr := execute(t, later, append([]string{"block", args[0], "--config", conf}, args[1:]...)...)
		clitest.MustContain(t, stdout+stderr, want)
	}
	clitest.MustContain(t, mustFail(t, "block", "show", "1", "--config", conf, "--genesis-hash", strings.Repeat("1", 64)),
		"--genesis-hash is 1111", zero.String())

	foreign, _ := cluster(t)
	clitest.MustContain(t, mustFail(t, "block", "export", "--out", live+"2", "--data-dir",
		filepath.Join(dir, "node1/data"), "--genesis", filepath.Join(foreign, "genesis.json")), "another chain")
	clitest.MustContain(t, mustFail(t, "block", "import", "--in", live, "--data-dir", filepath.Join(t.TempDir(), "data"),
		"--genesis", filepath.Join(foreign, "genesis.json")), "refused", "genesis")
	clitest.MustContain(t, mustFail(t, "block", "export", "--state", "--out", live+"2", "--config", conf),
		"no state is stored")

	// After a restart, the node still has the previous balance of 70.
	node = start(t, conf)
	clitest.MustContain(t, mustFail(t, append(transfer[:len(transfer)-1:len(transfer)-1], "71")...), "rejected")
	clitest.MustContain(t, mustSucceed(t, append(transfer[:len(transfer)-1:len(transfer)-1], "70")...), "block 2")
	if code, log := node.wait(t); code != 0 {
		t.Errorf("status %d, log:\n%s", code, log)
	}

	t.Run("directory of another chain", func(t *testing.T) {
		_, other := cluster(t, "--nodes", "1", "--hosts", host)
		t.Setenv("BATON_DATA_DIR", filepath.Join(dir, "node1/data"))
		clitest.MustContain(t, mustFail(t, "run", "--config", other), filepath.Join(dir, "node1/data"), "another chain")
	})
	t.Run("key that is not the chain's", func(t *testing.T) {
		path := filepath.Join(dir, "node1/keys/processor.json")
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		mustSucceed(t, "key", "new", "--out", path)
		clitest.MustContain(t, mustFail(t, "run", "--config", conf), path, "genesis.json")
	})
}

func TestRunErrors(t *testing.T) {
	dir, conf := cluster(t)
	clitest.MustContain(t, mustFail(t, "run", "--config", filepath.Join(dir, "none.json")), "none.json", "baton init")
	if err := replace(conf, `"api"`, `"election": {"expect": "all"}, "api"`); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "run", "--config", conf), "election.expect", "whole number")
}

func TestNodeConfigHasEverySetting(t *testing.T) {
	dir, _ := cluster(t, "--hosts", "10.0.0.1,10.0.0.2,10.0.0.3")
	t.Setenv("BATON_ELECTION_TIMEOUT", "60ms")
	t.Setenv("BATON_LISTEN", "192.0.2.2:9999")
	t.Setenv("BATON_LIMITS_CONCURRENT_READS", "77")
	t.Setenv("BATON_LIMITS_EVENT_STREAMS", "78")
	t.Setenv("BATON_LIMITS_CONCURRENT_SUBMITS", "79")
	t.Setenv("BATON_LIMITS_STORE_CACHE_BYTES", "2000001")
	t.Setenv("BATON_LIMITS_STATE_CACHE_BYTES", "2000002")
	t.Setenv("BATON_STATE_KEEP", "81")
	t.Setenv("BATON_STATE_CHECKPOINT_BLOCKS", "82")
	t.Setenv("BATON_RETENTION_PERIOD", "30h")
	t.Setenv("BATON_SYNC_MODE", "from:83")
	t.Setenv("BATON_SYNC_PIN_HEIGHT", "84")
	t.Setenv("BATON_SYNC_PIN_HASH", strings.Repeat("85", 32))
	t.Setenv("BATON_SYNC_LISTEN", "10.0.0.2:7003")
	t.Setenv("BATON_SYNC_RATE", "860000")
	t.Setenv("BATON_SYNC_SOURCES", "http://10.0.0.9:87, http://10.0.0.9:88")
	t.Setenv("BATON_APP", `{"url":"x"}`)
	files, err := batonProgram().Open(filepath.Join(dir, "node2", "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	files.AppKey = files.NodeKey
	cfg := processor.NewConfig(files)
	if string(cfg.AppSection) != `{"url":"x"}` || !cfg.AppKey.Equal(files.NodeKey) {
		t.Errorf("section %s and key of the application", cfg.AppSection)
	}
	for what, err := range map[string]error{
		"peer": cfg.PeerLink().Validate(), "sections": cfg.Validate(),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	if cfg.ID != "node2" || cfg.DataDir != filepath.Join(dir, "node2/data") ||
		cfg.MetaDir != filepath.Join(dir, "node2") {
		t.Errorf("id %s, data %s, meta %s", cfg.ID, cfg.DataDir, cfg.MetaDir)
	}
	if e := cfg.Election; e.Expect != 3 || e.MaxVoters != 5 || e.Timing().Heartbeat != 10*time.Millisecond ||
		e.DemoteAfter.Std() != 10*time.Minute {
		t.Errorf("election = %+v", e)
	}
	if link := cfg.PeerLink(); link.ID != "node2" || link.Listen != "192.0.2.2:9999" ||
		link.Self().Addr != "10.0.0.2:7000" || link.Peers[2].ID != "node3" || link.Peers[2].Addr != "10.0.0.3:7000" ||
		link.QueueFrames != cfg.Limits.PeerQueue {
		t.Errorf("peer link = %+v", link)
	}
	if cfg.API.Listen != "10.0.0.2:7002" || cfg.Limits.ConcurrentReads != 77 || cfg.Limits.EventStreams != 78 ||
		cfg.Limits.ConcurrentSubmits != 79 {
		t.Errorf("api = %+v, limits = %+v", cfg.API, cfg.Limits)
	}
	if l := cfg.Limits; l.StoreCacheBytes != 2000001 || l.StateCacheBytes != 2000002 ||
		cfg.State.CheckpointBlocks != 82 {
		t.Errorf("limits = %+v", cfg.Limits)
	}
	if cfg.Retention != (settings.Retention{Period: settings.Duration(30 * time.Hour)}) ||
		cfg.State.Keep != 81 {
		t.Errorf("retention = %+v", cfg.Retention)
	}
	if s := cfg.Sync; s.Mode.From() != 83 || s.Pin.Height != 84 ||
		s.Pin.Hash != strings.Repeat("85", 32) ||
		s.Listen != "10.0.0.2:7003" || s.Rate != 860000 || len(s.Sources) != 2 ||
		s.Sources[1] != "http://10.0.0.9:88" {
		t.Errorf("sync = %+v", s)
	}
	files.Config.State.Archive = true
	if cfg = processor.NewConfig(files); !cfg.State.Archive {
		t.Errorf("an archive: %+v", cfg.State)
	}
}
