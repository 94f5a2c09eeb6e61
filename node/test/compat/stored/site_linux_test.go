package stored

import (
	"bytes"
	"database/sql"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"github.com/baton-ha/baton/node/localnet"
)

const (
	repository = "../../../.."
	chainID    = "notes"
	patience   = 2 * time.Minute
	indexer    = "indexer1"
)

var (
	processors = []string{"node1", "node2", "node3"}
	allNodes   = append([]string{indexer}, processors...)
)

// manifest is the content of want.json.
type manifest struct {
	Commit string   `json:"commit"`
	Hosts  []string `json:"hosts"`
	// Keys maps each key file to its account.
	Keys map[string]string `json:"keys"`
	// Height is the height of the chain, and Replayable is the last block that every release can execute.
	Height     int `json:"height"`
	Replayable int `json:"replayable"`
	// Responses maps paths to the bodies that every node returned, and IndexResponses to those of the indexer alone.
	Responses      map[string][]byte `json:"responses"`
	IndexResponses map[string][]byte `json:"index_responses"`
	// Rows maps SQL queries to their results.
	Rows map[string][]string `json:"rows"`
}

// site is a directory with the files of a fixture, and a binary that works on them.
type site struct {
	t        *testing.T
	dir      string
	program  string
	launcher *localnet.Launcher
	running  map[string]*localnet.Process
}

func newSite(t *testing.T, program string) *site {
	t.Helper()
	// The path of an admin socket must be short, so t.TempDir will not do.
	dir, err := os.MkdirTemp("", "stored") //nolint:usetesting // see above
	must(t, err)
	s := &site{t: t, dir: dir, program: program, launcher: localnet.NewLauncher(), running: map[string]*localnet.Process{}}
	t.Cleanup(func() {
		for node, p := range s.running {
			p.Kill()
			if t.Failed() {
				t.Logf("log of %s:\n%s", node, localnet.Tail(s.logFile(node), 8))
			}
		}
		s.launcher.Close()
		must(t, os.RemoveAll(dir))
	})
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// buildNotes builds the package pkg of the source tree in dir.
func buildNotes(t *testing.T, dir, pkg string, flags ...string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "notes")
	cmd := exec.CommandContext(t.Context(), "go", slices.Concat([]string{"build", "-o", program}, flags, []string{pkg})...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, out)
	}
	return program
}

// reserve waits until no other test process uses the addresses of a fixture, and keeps them until the test ends.
func reserve(t *testing.T, hosts []string) {
	t.Helper()
	must(t, localnet.Await(t.Context(), 10*patience, "the fixture's addresses are free", func() (bool, error) {
		guard, err := new(net.ListenConfig).Listen(t.Context(), "tcp", hosts[0]+":6999")
		if err == nil {
			t.Cleanup(func() { must(t, guard.Close()) })
		}
		return err == nil, nil
	}))
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) read(name string) []byte {
	s.t.Helper()
	content, err := os.ReadFile(s.path(name))
	must(s.t, err)
	return content
}

func (s *site) logFile(node string) string {
	return s.path(strings.ReplaceAll(node, "/", "-") + ".log")
}

// config returns the config file of a node of the fixture's cluster, or of the node in the directory CLUSTER/NODE.
func config(node string) string {
	if !strings.Contains(node, "/") {
		node = "cluster/" + node
	}
	return node + "/config.json"
}

// command returns the command for a line of arguments, none of which contains a space.
func (s *site) command(format string, args ...any) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), s.program, strings.Fields(fmt.Sprintf(format, args...))...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "BATON_KEYS_PASSPHRASE=file:"+s.path("passphrase"),
		"BATON_ELECTION_TIMEOUT=1s", "BATON_LIMITS_STATE_CACHE_BYTES=134217728")
	return cmd
}

// try runs a command, and returns its stdout. The error contains its stderr.
func (s *site) try(format string, args ...any) (string, error) {
	cmd, stderr := s.command(format, args...), new(bytes.Buffer)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%.200s: %w: %s%s", strings.Join(cmd.Args[1:], " "), err, out, stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *site) run(format string, args ...any) string {
	s.t.Helper()
	out, err := s.try(format, args...)
	must(s.t, err)
	return out
}

// mustFail runs a command that must fail with a message that contains want.
func (s *site) mustFail(want, format string, args ...any) {
	s.t.Helper()
	if _, err := s.try(format, args...); err == nil || !strings.Contains(err.Error(), want) {
		s.t.Errorf("%s: got the error %v, want %q", fmt.Sprintf(format, args...), err, want)
	}
}

func (s *site) start(nodes ...string) {
	s.t.Helper()
	for _, node := range nodes {
		p, err := s.launcher.StartLogged(s.command("run --no-supervise --config %s", config(node)), s.logFile(node), nil)
		must(s.t, err)
		s.running[node] = p
	}
}

func (s *site) stop(nodes ...string) {
	s.t.Helper()
	for _, node := range nodes {
		_, err := s.running[node].Terminate(s.t.Context(), patience)
		must(s.t, err)
		delete(s.running, node)
	}
}

func (s *site) api(node string) string {
	s.t.Helper()
	return "http://" + strings.Trim(s.run("config get --config %s api.listen", config(node)), `"`)
}

// get returns the body of a successful response.
func (s *site) get(url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Client{Timeout: patience}).Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %.300s", url, resp.Status, body)
	}
	return body, err
}

// await waits until check succeeds, and fails with its last error.
func (s *site) await(check func() error) {
	s.t.Helper()
	var last error
	if err := localnet.Await(s.t.Context(), patience, "the check passes", func() (bool, error) {
		last = check()
		for node, p := range s.running {
			if !p.Running() {
				return false, fmt.Errorf("%s has exited: %w", node, p.Err())
			}
		}
		return last == nil, nil
	}); err != nil {
		s.t.Fatalf("%v: %v", err, last)
	}
}

// awaitReady waits until the nodes can serve requests.
func (s *site) awaitReady(nodes ...string) {
	s.t.Helper()
	for _, node := range nodes {
		url := s.api(node) + "/readyz"
		s.await(func() error {
			_, err := s.get(url)
			return err
		})
	}
}

// query returns the sorted rows of a query of the indexer's database.
func (s *site) query(query string) (lines []string, _ error) {
	db, err := sql.Open("sqlite", "file:"+s.path("cluster/indexer1/data/index.sqlite")+"?mode=ro")
	if err != nil {
		return nil, err
	}
	defer db.Close() //nolint:errcheck // only read from
	rows, err := db.QueryContext(s.t.Context(), query)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // rows.Err reports any failure
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		values, targets := make([]sql.NullString, len(columns)), make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		err = rows.Scan(targets...)
		// The views have gained trailing _text columns, which the rows of earlier fixtures lack.
		if i := slices.IndexFunc(columns, func(name string) bool { return strings.HasSuffix(name, "_text") }); i >= 0 {
			values = values[:i]
		}
		lines = append(lines, fmt.Sprint(values))
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(lines)
	return lines, rows.Err()
}
