package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

// site is a cluster of three processes with a backup store, on which a test follows the guides for disasters.
type site struct {
	*localnet.Cluster
	t        *testing.T
	binary   string
	program  config.Program
	patience time.Duration
	// payerKey is the key file of a funded account, and shop is an account that only the test pays.
	payerKey         string
	shop             ed25519.PublicKey
	store, backupKey string
}

// newSite returns a site without nodes.
func newSite(t *testing.T, binary string) *site {
	t.Helper()
	s := &site{
		Cluster: localnet.NewCluster(), t: t, binary: binary, program: config.Program{Name: "baton"},
		patience: patience, store: t.TempDir(), backupKey: filepath.Join(t.TempDir(), "backup.key"),
	}
	var err error
	s.shop, _, err = ed25519.GenerateKey(nil)
	s.must(err)
	t.Cleanup(func() {
		s.Close()
		for _, n := range s.Nodes {
			if t.Failed() {
				t.Log(localnet.Tail(n.Log, 20))
			}
		}
	})
	return s
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) await(what string, ready func() (bool, error)) {
	s.t.Helper()
	s.must(localnet.Await(s.t.Context(), s.patience, what, ready))
}

// try runs a baton command and returns its stdout.
func (s *site) try(ctx context.Context, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, s.binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("baton %v: %w: %s%s", args, err, out, &stderr)
	}
	return string(out), nil
}

func (s *site) run(args ...string) string {
	s.t.Helper()
	out, err := s.try(s.t.Context(), args...)
	s.must(err)
	return out
}

// retry repeats a command on a node until it succeeds, and returns its stdout.
func (s *site) retry(n *localnet.Node, args ...string) (out string) {
	s.t.Helper()
	s.await(args[0], func() (_ bool, err error) {
		out, err = s.try(s.t.Context(), append(args, "--config", n.Config)...)
		return true, err
	})
	return out
}

// create writes the files of a chain that was created a year ago.
func (s *site) create() {
	s.payerKey = filepath.Join(s.t.TempDir(), "payer.json")
	payer := strings.TrimSpace(s.run("key", "new", "--out", s.payerKey))
	port, err := localnet.FindPorts(s.t.Context(), 3)
	s.must(err)
	dir := s.t.TempDir()
	s.must(s.Init(s.program, []string{s.binary}, provision.InitOptions{
		Out: dir, BasePort: port, Now: time.Now().AddDate(-1, 0, 0),
		Fund: map[string]map[string]string{payer: {client.NativeAsset: "1000000000000000000"}},
	}))
	s.setUpBackups(dir)
}

func (s *site) setUpBackups(dir string) {
	recipient := s.run("key", "backup", "--genesis", filepath.Join(dir, "genesis.json"), "--out", s.backupKey)
	for _, n := range s.Nodes {
		s.must(n.Configure("backup", "to", s.store))
		s.must(n.Configure("backup", "recipient", strings.TrimSpace(recipient)))
	}
}

// addNodes adds the three nodes in dir, and makes them serve clients at the given URLs.
func (s *site) addNodes(dir string, urls []string) {
	for i, url := range urls {
		file := filepath.Join(dir, fmt.Sprint("node", i+1), "config.json")
		n := s.Add(file, url, s.binary, "run", "--config", file)
		s.must(n.Configure("api", "listen", strings.TrimPrefix(url, "http://")))
	}
}

func (s *site) start() {
	s.must(localnet.Start(s.Nodes...))
	for _, n := range s.Nodes {
		s.await(n.ID+" to be ready", func() (bool, error) {
			_, err := n.Get(s.t.Context(), "/readyz")
			return true, err
		})
	}
}

// restore replaces the nodes, which must be dead, with a cluster that is restored from the backup store. Clients reach
// the new nodes at the old URLs. It returns the output of `restore`.
func (s *site) restore() string {
	dir, urls, began := filepath.Join(s.t.TempDir(), "new"), s.URLs(), time.Now()
	var out string
	var err error
	// A killed worker can outlive its supervisor, and another test can take a port that has become free.
	s.await("the old addresses to be unused", func() (bool, error) {
		out, err = s.try(s.t.Context(), "restore", "--from", s.store, "--key", s.backupKey,
			"--hosts", "127.0.0.2,127.0.0.3,127.0.0.4", "--out", dir)
		return err == nil || !strings.Contains(err.Error(), "an old node is listening"), nil
	})
	s.must(err)
	restored := time.Now()
	s.Nodes = nil
	s.addNodes(dir, urls)
	s.must(localnet.Start(s.Nodes[1:]...))
	s.retry(s.Nodes[0], "recover", "start", "--chain-id", s.Genesis.ChainID, "--restored", filepath.Join(dir, "restored"))
	s.t.Logf("`restore` took %.1f s, and `recover start` %.1f s", restored.Sub(began).Seconds(),
		time.Since(restored).Seconds())
	s.must(s.Nodes[0].Start())
	return out
}

// received returns the shop's balance.
func (s *site) received() int {
	s.t.Helper()
	nodes, err := s.Client(0)
	s.must(err)
	ctx, cancel := context.WithTimeout(s.t.Context(), s.patience)
	defer cancel()
	account, err := nodes.Account(ctx, s.shop)
	s.must(err)
	balance, err := strconv.Atoi(cmp.Or(account.Balances[client.NativeAsset], "0"))
	s.must(err)
	return balance
}
