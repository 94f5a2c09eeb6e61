package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

const (
	repository = "../../.."
	// referenceFile ends with the commit of the older version that this test upgrades from.
	referenceFile = "testdata/reference.txt"
	patience      = 2 * time.Minute
)

func git(t *testing.T, args ...string) (string, error) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "git",
		append([]string{"-C", repository, "-c", "safe.directory=*"}, args...)...).Output()
	return strings.TrimSpace(string(out)), err
}

// referenceSource returns a directory that contains the source code of the reference commit. It skips the test if the
// git history is incomplete.
func referenceSource(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(referenceFile)
	if err != nil {
		t.Fatal(err)
	}
	_, commit, _ := strings.CutLast(strings.TrimSpace(string(text)), "\n")
	if shallow, err := git(t, "rev-parse", "--is-shallow-repository"); err != nil || shallow == "true" {
		t.Skipf("needs a clone with the full git history (error: %v)", err)
	}
	t.Logf("reference: commit %s", commit)
	source, err := git(t, "archive", "--format=tar", commit)
	if err != nil {
		t.Fatalf("git archive %s: %v", commit, err)
	}
	dir := t.TempDir()
	for r := tar.NewReader(strings.NewReader(source)); ; {
		head, err := r.Next()
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // the git helper trims its output
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(head.Name))
		switch head.Typeflag {
		case tar.TypeDir:
			err = os.MkdirAll(path, 0o700)
		case tar.TypeReg:
			var content []byte
			if content, err = io.ReadAll(r); err == nil {
				err = os.WriteFile(path, content, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func build(t *testing.T, source, name string) string {
	t.Helper()
	return buildPackage(t, source, "./cmd/baton", name)
}

func buildPackage(t *testing.T, source, pkg, name string) string {
	t.Helper()
	out := filepath.Join(t.TempDir(), name)
	cmd := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-o", out, pkg)
	cmd.Dir = source
	if text, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, text)
	}
	return out
}

// mixedCluster is a three-node cluster in which each node runs either the older or the newer binary.
type mixedCluster struct {
	t       *testing.T
	l       *localnet.Launcher
	configs []string
	urls    []string
	procs   [3]*localnet.Process
}

func (c *mixedCluster) start(i int, program string) {
	c.t.Helper()
	log := filepath.Join(filepath.Dir(c.configs[i]), "log")
	//nolint:noctx // it is stopped by a signal
	p, err := c.l.StartLogged(exec.Command(program, "run", "--config", c.configs[i]), log, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	c.procs[i] = p
}

func (c *mixedCluster) until(what string, ok func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(patience); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			for _, conf := range c.configs {
				c.t.Log(localnet.Tail(filepath.Join(filepath.Dir(conf), "log"), 20))
			}
			c.t.Fatalf("waited %v in vain until %s", patience, what)
		}
	}
}

func (c *mixedCluster) status(i int) (s api.Status, err error) {
	one, err := client.New(c.urls[i:i+1], client.Options{})
	if err != nil {
		return s, err
	}
	defer one.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	return one.Status(ctx)
}

// A cluster stays available during a rolling upgrade from the reference binary to the current binary, and during the
// rollback. Payments continue regardless of which version leads, and no payment is lost.
func TestNeighbouringReleases(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	source := referenceSource(t)
	older, newer := build(t, source, "older"), build(t, repository, "newer")
	t.Run("on loopback", func(t *testing.T) { rollUnderLoad(t, older, newer) })
	t.Run("with an open API", func(t *testing.T) { rollOpenCluster(t, older, newer) })
}

// rollOpenCluster runs testdata/opencluster.sh in new network and PID namespaces.
func rollOpenCluster(t *testing.T, older, newer string) {
	t.Helper()
	unshare := []string{"--net", "--pid", "--fork", "--kill-child"}
	if exec.CommandContext(t.Context(), "unshare", append(unshare, "ip", "link")...).Run() != nil {
		t.Skip("needs root, namespaces and iproute2")
	}
	script, err := filepath.Abs("testdata/opencluster.sh")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "unshare", append(unshare, "bash", "-eu", script)...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "OLDER="+older, "NEWER="+newer)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func rollUnderLoad(t *testing.T, older, newer string) {
	t.Helper()
	const payers = 4
	fund := map[string]map[string]string{}
	keys := make([]ed25519.PrivateKey, payers+1) // the last account is the receiver
	for i := range keys {
		keys[i] = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i + 1)}, ed25519.SeedSize))
		fund[hex.EncodeToString(config.PublicKey(keys[i]))] = map[string]string{"native": "1000000"}
	}
	var hosts []string
	for i := range 3 {
		hosts = append(hosts, fmt.Sprintf("127.%d.%d.%d", 10+rand.IntN(200), rand.IntN(250), 1+i))
	}
	// The older binary initializes the cluster, because the newer binary must be able to read its files.
	dir := filepath.Join(t.TempDir(), "cluster")
	args := []string{"init", "--out", dir, "--hosts", strings.Join(hosts, ",")}
	for key, amounts := range fund {
		args = append(args, "--fund", key+"="+amounts["native"])
	}
	if out, err := exec.CommandContext(t.Context(), older, args...).CombinedOutput(); err != nil {
		t.Fatalf("init: %v\n%s", err, out)
	}
	c := &mixedCluster{t: t, l: localnet.NewLauncher()}
	t.Cleanup(c.l.Close)
	for i := range 3 {
		c.configs = append(c.configs, filepath.Join(dir, fmt.Sprintf("node%d", i+1), "config.json"))
		c.urls = append(c.urls, "http://"+hosts[i]+":7002")
		c.start(i, older)
	}
	all, err := client.New(c.urls, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	receiver := config.PublicKey(keys[payers])
	message := json.RawMessage(fmt.Sprintf(`{"type":"transfer","to":"%x","asset":"native","amount":"1"}`,
		[]byte(receiver)))

	var paid atomic.Int64
	var load sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for _, key := range keys[:payers] {
		s := all.NewSender(key)
		load.Go(func() {
			for ctx.Err() == nil {
				if _, err := s.Send(ctx, message); err == nil {
					paid.Add(1)
				} else if ctx.Err() == nil {
					t.Errorf("a payment failed: %v", err)
					return
				}
			}
		})
	}
	more := func(what string) {
		t.Helper()
		want := paid.Load() + 5*payers
		c.until("payments go on "+what, func() bool { return paid.Load() >= want || t.Failed() })
	}
	leadBy := func(i int) {
		t.Helper()
		id := fmt.Sprintf("node%d", i+1)
		c.until(id+" leads", func() bool {
			s, err := c.status(i)
			if err == nil && s.State == api.StateLeader {
				return true
			}
			// Ignore errors, because the node may not be ready yet.
			_ = exec.CommandContext(t.Context(), newer, "leader", "transfer", "--config", c.configs[i], "--to",
				id).Run()
			return false
		})
	}
	more("with the older program")
	for i := range 3 {
		if _, err := c.procs[i].Terminate(t.Context(), patience); err != nil {
			t.Fatal(err)
		}
		c.start(i, newer)
		leadBy(i)
		more(fmt.Sprintf("with %d of 3 newer programs, and one of them leads", i+1))
		if i < 2 {
			leadBy(2)
			more(fmt.Sprintf("with %d of 3 newer programs, and an older one leads", i+1))
		}
	}
	for i := range 3 {
		if _, err := c.procs[i].Terminate(t.Context(), patience); err != nil {
			t.Fatal(err)
		}
		c.start(i, older)
		leadBy(i)
		more(fmt.Sprintf("after %d of 3 nodes have been rolled back", i+1))
	}
	stop()
	load.Wait()

	var first api.Status
	c.until("all nodes have the same tip", func() bool {
		var err error
		if first, err = c.status(0); err != nil {
			return false
		}
		for i := 1; i < 3; i++ {
			if s, err := c.status(i); err != nil || s.TipHash != first.TipHash || s.StateRoot != first.StateRoot {
				return false
			}
		}
		return true
	})
	account, err := all.Account(t.Context(), receiver)
	if err != nil {
		t.Fatal(err)
	}
	var balance int64
	if _, err := fmt.Sscan(account.Balances["native"], &balance); err != nil {
		t.Fatal(err)
	}
	// Each payer may have stopped before it received the response to its last payment.
	if got, answered := balance-1_000_000, paid.Load(); got < answered || got > answered+payers {
		t.Errorf("%d payments are in the chain, %d were answered", got, answered)
	}
	for i := range c.procs {
		// The last node may report an error, because no other node is left to take over.
		if _, err := c.procs[i].Terminate(t.Context(), patience); err != nil && i < 2 {
			t.Error(err)
		}
	}
	t.Logf("%d payments, %d blocks", paid.Load(), first.Height)
}
