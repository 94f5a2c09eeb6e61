package s3test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/modules/s3"
)

// testCluster is a node with its chain, and an object store.
type testCluster struct {
	t      *testing.T
	dir    string
	baton  string
	api    string
	key    string
	node   *exec.Cmd
	store  *server
	height int
}

const (
	chainURL = "s3://" + bucket + "/shared/chain"
	receiver = "1111111111111111111111111111111111111111111111111111111111111111"
)

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	w := &testCluster{t: t, dir: t.TempDir(), store: startServer(t)}
	w.baton = filepath.Join(w.dir, "baton")
	build := exec.CommandContext(t.Context(), "go", "-C", "../../../..", "build", "-o", w.baton, "./cmd/baton")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	w.key = filepath.Join(w.dir, "me.json")
	pub := strings.TrimSpace(w.must("key", "new", "--out", w.key))
	port := freePorts(t)
	w.api = fmt.Sprintf("http://127.0.0.1:%d", port+2)
	w.must("init", "--nodes", "1", "--base-port", fmt.Sprint(port), "--out", w.path("cluster"), "--fund", pub+"=100000",
		"--chain-id", "shared")
	// Short chains need frequent checkpoints to have a stored state.
	conf, err := os.ReadFile(w.config())
	must(t, err)
	var c map[string]any
	must(t, json.Unmarshal(conf, &c))
	c["state"] = map[string]any{"checkpoint_blocks": 5}
	conf, err = json.Marshal(c)
	must(t, err)
	must(t, os.WriteFile(w.config(), conf, 0o600))
	return w
}

// freePorts returns the first of three free ports in a row.
func freePorts(t *testing.T) int {
	t.Helper()
	for range 100 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		port := l.Addr().(*net.TCPAddr).Port
		free := port < 65000
		for i := 1; i < 3; i++ {
			m, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port+i))
			if err != nil {
				free = false
				continue
			}
			must(t, m.Close())
		}
		must(t, l.Close())
		if free {
			return port
		}
	}
	t.Fatal("cannot find three free ports in a row")
	return 0
}

func (w *testCluster) path(name string) string { return filepath.Join(w.dir, name) }
func (w *testCluster) config() string          { return w.path("cluster/node1/config.json") }
func (w *testCluster) genesis() string         { return w.path("cluster/genesis.json") }

func (w *testCluster) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.t.Context(), w.baton, args...)
	cmd.Env = w.store.env()
	return cmd
}

// run runs baton and returns its output. The test fails if the output has the secret key.
func (w *testCluster) run(args ...string) (string, error) {
	out, err := w.command(args...).CombinedOutput()
	if strings.Contains(string(out), secretKey) {
		w.t.Fatalf("baton %v prints a secret:\n%s", args, out)
	}
	return string(out), err
}

func (w *testCluster) must(args ...string) string {
	w.t.Helper()
	out, err := w.run(args...)
	if err != nil {
		w.t.Fatalf("baton %v: %v\n%s", args, err, out)
	}
	return out
}

func (w *testCluster) mustFail(want string, args ...string) {
	w.t.Helper()
	out, err := w.run(args...)
	if err == nil || !strings.Contains(out, want) || strings.Count(out, "\n") != 1 {
		w.t.Errorf("baton %v: %v, want one line with %q:\n%s", args, err, want, out)
	}
}

func (w *testCluster) startNode() {
	w.t.Helper()
	w.node = w.command("run", "--config", w.config(), "--no-supervise")
	must(w.t, w.node.Start())
	w.t.Cleanup(func() { w.stopNode(syscall.SIGKILL) })
}

func (w *testCluster) stopNode(how syscall.Signal) {
	if w.node != nil {
		_ = w.node.Process.Signal(how)
		_ = w.node.Wait()
		w.node = nil
	}
}

// grow adds n blocks to the chain.
func (w *testCluster) grow(n int) {
	w.t.Helper()
	for range n {
		w.height++
		out := w.must("tx", "transfer", "--api", w.api, "--key", w.key, "--to", receiver, "--amount", "1")
		if !strings.Contains(out, fmt.Sprintf("block %d", w.height)) {
			w.t.Fatalf("the transaction is not in block %d: %s", w.height, out)
		}
	}
}

// export repeats the export until the store has all blocks. The signature of the newest block reaches the disk with a
// delay.
func (w *testCluster) export(args ...string) {
	w.t.Helper()
	out := ""
	until(w.t, "the export", func() bool {
		out = w.must(append([]string{"block", "export", "--out", chainURL, "--config", w.config()}, args...)...)
		return w.lastStoredBlock() >= w.height
	}, func() string { return out })
}

// lastStoredBlock returns the height of the newest block in the object store.
func (w *testCluster) lastStoredBlock() (h int) {
	for _, name := range w.store.objects(w.t, "blocks-") {
		var from, to int
		if _, err := fmt.Sscanf(filepath.Base(name), "blocks-%d-%d.baton", &from, &to); err != nil {
			w.t.Fatal(name, err)
		}
		h = max(h, to)
	}
	return h
}

// importAndVerify imports the chain into a new directory and verifies it. want is the expected height.
func (w *testCluster) importAndVerify(want int, args ...string) {
	w.t.Helper()
	fresh := filepath.Join(w.t.TempDir(), "data")
	w.must(append([]string{"block", "import", "--in", chainURL, "--data-dir", fresh, "--genesis", w.genesis()},
		args...)...)
	w.verify(fresh, want)
}

func (w *testCluster) verify(directory string, want int) {
	w.t.Helper()
	var v struct {
		OK     bool
		Height int
		Hash   string
	}
	must(w.t, json.Unmarshal([]byte(w.must("block", "verify", "--execute", "--json", "--data-dir", directory,
		"--genesis", w.genesis())), &v))
	if !v.OK || v.Height != want {
		w.t.Errorf("%+v, want height %d", v, want)
	}
}

// TestSharedChain shares a chain in a bucket. Running and stopped nodes export to it, also several at the same time.
// The store is killed and started again. A new node starts from the bucket. Damaged objects are found and repaired.
func TestSharedChain(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.startNode()
	w.mustFail("nothing of this chain", "block", "import", "--in", chainURL, "--data-dir", w.path("none"), "--genesis",
		w.genesis())
	w.grow(7)
	w.export()
	w.importAndVerify(7)
	w.grow(6)
	w.export()
	w.export("--state")
	if len(w.store.objects(t, "state-")) == 0 {
		t.Error("the store has no state")
	}
	w.importAndVerify(13)
	w.importAndVerify(13, "--state")

	// Several exports run at the same time while the node adds blocks.
	var group sync.WaitGroup
	for range 3 {
		group.Go(func() {
			if out, err := w.run("block", "export", "--out", chainURL, "--config", w.config()); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
	w.grow(5)
	group.Wait()
	w.stopNode(syscall.SIGTERM)
	w.export()
	w.importAndVerify(18)
	if out := w.must("block", "export", "--out", chainURL, "--config", w.config()); !strings.Contains(out,
		"nothing new") {
		t.Errorf("%s", out)
	}

	// The config can name a file with the secret key. The store rejects a wrong key, and the error does not show the
	// key.
	secret := w.path("cluster/node1/keys/s3")
	must(t, os.WriteFile(secret, []byte(secretKey+"\n"), 0o600))
	conf, err := os.ReadFile(w.config())
	must(t, err)
	section := fmt.Sprintf(
		`{"object_store":{"endpoint":%q,"region":"us-east-1","access_key":%q,`+
			`"secret_key":"file:keys/s3","ca_file":%q},`,
		w.store.endpoint, accessKey, w.store.ca)
	must(t, os.WriteFile(w.config(), append([]byte(section), bytes.TrimSpace(conf)[1:]...), 0o600))
	w.must("block", "import", "--in", chainURL, "--config", w.config(), "--data-dir", w.path("byconfig"))
	must(t, os.WriteFile(secret, []byte("wrong "+secretKey[:5]+"\n"), 0o600))
	w.mustFail("signature", "block", "export", "--out", chainURL, "--config", w.config())
	w.mustFail("certificate", "block", "import", "--in", chainURL, "--data-dir", w.path("tls"), "--genesis",
		w.genesis(),
		"--endpoint", "https://localhost:"+w.store.endpoint[strings.LastIndex(w.store.endpoint, ":")+1:])
	must(t, os.WriteFile(w.config(), conf, 0o600))

	// An import refuses a damaged object. An export of the same blocks replaces the object.
	first := w.store.objects(t, "blocks-00000000000000000001-")
	if len(first) != 1 {
		t.Fatalf("%q", first)
	}
	data, err := os.ReadFile(first[0])
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(first[0], data, 0o600))
	half := w.path("half")
	w.mustFail(filepath.Base(first[0]), "block", "import", "--in", chainURL, "--data-dir", half, "--genesis",
		w.genesis())
	w.must("block", "export", "--out", chainURL, "--config", w.config(), "--from", "1")
	w.must("block", "import", "--in", chainURL, "--data-dir", half, "--genesis", w.genesis())
	w.verify(half, 18)

	// A store that was killed still has all objects after its restart.
	w.store.kill(t)
	w.store.start(t)
	w.importAndVerify(18)

	// A node without data starts from the store and adds blocks.
	must(t, os.RemoveAll(w.path("cluster/node1/data")))
	w.must("recover", "start", "--config", w.config(), "--chain-id", "shared", "--from", chainURL)
	w.startNode()
	w.height++ // the first block names a new processor key
	w.grow(1)
	w.export()
	w.importAndVerify(20)
}

// An upload leaves no object if its process is killed.
func TestKilledUpload(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(s.env(), incompletePutEnv+"="+s.endpoint)
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = os.Stderr
	must(t, cmd.Start())
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil ||
		!strings.Contains(line, "waiting for the rest") {
		t.Fatal(line, err)
	}
	must(t, cmd.Process.Kill())
	_ = cmd.Wait()
	ca, o := s.ca, s3.Options{Endpoint: s.endpoint, AccessKey: accessKey, SecretKey: secretKey}
	o.CA = pool(t, ca)
	b, err := s3.Open("s3://"+bucket, o, zerolog.Nop())
	must(t, err)
	must(t, b.List(t.Context(), "", func(name string) error {
		t.Errorf("the store has the object %s", name)
		return nil
	}))

	// A complete upload with several parts returns the same bytes.
	data := bytes.Repeat([]byte("0123456789abcdef"), 40<<16)
	n, err := b.Put(t.Context(), "whole/x", bytes.NewReader(data))
	if err != nil || n != int64(len(data)) {
		t.Fatal(n, err)
	}
	r, err := b.Open(t.Context(), "whole/x")
	must(t, err)
	var got bytes.Buffer
	_, err = got.ReadFrom(r)
	must(t, err)
	must(t, r.Close())
	if !bytes.Equal(got.Bytes(), data) {
		t.Error("the store returns different bytes")
	}
}

// List returns all objects if they need more than one page.
func TestManyObjects(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	b, err := s3.Open("s3://"+bucket+"/many", s3.Options{
		Endpoint: s.endpoint, AccessKey: accessKey, SecretKey: secretKey, CA: pool(t, s.ca),
	}, zerolog.Nop())
	must(t, err)
	const n = 1203
	numbers := make(chan int)
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for i := range numbers {
				if _, err := b.Put(t.Context(), fmt.Sprintf("x/%d", i), strings.NewReader("x")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for i := range n {
		numbers <- i
	}
	close(numbers)
	writers.Wait()
	seen := map[string]bool{}
	must(t, b.List(t.Context(), "x/", func(name string) error { seen[name] = true; return nil }))
	if len(seen) != n || !seen["x/0"] || !seen[fmt.Sprintf("x/%d", n-1)] {
		t.Errorf("%d objects", len(seen))
	}
}

func TestBackupAndRestore(t *testing.T) {
	w := newTestCluster(t)
	key := w.path("backup.key")
	recipient := strings.TrimSpace(w.must("key", "backup", "--out", key))
	w.must("config", "set", "--config", w.config(), "backup.to", chainURL, "backup.recipient", recipient,
		"backup.keep", "2")
	w.startNode()
	for range 3 {
		w.grow(1)
		w.must("backup", "--config", w.config())
	}
	kept := w.store.objects(t, ".backup")
	if len(kept) != 2 || len(w.store.objects(t, "_blocks-1-1_")) > 0 {
		t.Fatalf("the store has %q, want the two newest archives", kept)
	}
	w.must("backup", "verify", "--key", key, "--from", chainURL+"/"+filepath.Base(kept[0]))
	w.stopNode(syscall.SIGKILL)
	must(t, os.RemoveAll(w.path("cluster")))

	w.must("restore", "--key", key, "--from", chainURL, "--hosts", "127.0.0.1", "--out", w.path("cluster"))
	w.must("recover", "start", "--config", w.config(), "--chain-id", "shared", "--restored", w.path("cluster/restored"))
	w.startNode()
	w.height++ // the rotation of the recovery
	w.grow(1)
}
