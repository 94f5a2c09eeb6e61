package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
	"github.com/baton-ha/baton/node/test/bench/internal/delay"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// traversable is the mode of the directories above a peer's data. If we run as root, PostgreSQL runs as another user,
// who must be able to pass through them.
const traversable = 0o711

// testbed owns a benchmark's data directory, clusters and other processes.
type testbed struct {
	baton, before, dir string
	noPeer, keep       bool
	basePort           int
	size               int // the number of nodes in a cluster; 0 means three
	countFsyncs        bool
	env                []string      // extra environment for baton's nodes
	recipients         int           // the number of accounts that clients pay at random; 0 for the default load
	electionTimeout    time.Duration // 0 selects baton's default
	etcdTiming         baseline.Timing
	delays             delays

	launcher  *localnet.Launcher
	network   *network    // nil if the nodes use loopback
	slowDisk  *delay.Line // nil if fsyncs are not delayed
	systems   []*system
	temporary bool // we created dir, because --dir was not given
}

// flags returns the flags that are common to all benchmarks.
func (t *testbed) flags(name string, basePort int) *flag.FlagSet {
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.IntVar(&t.basePort, "base-port", basePort, "first port to use; each node takes 10")
	fs.StringVar(&t.dir, "dir", "", "data directory, on the disk to measure (default: a temporary directory)")
	fs.BoolVar(&t.keep, "keep", false, "keep the data directory")
	return fs
}

// comparisonFlags returns the common flags, plus the flags that select which systems startAll starts.
func (t *testbed) comparisonFlags(name string, basePort int) *flag.FlagSet {
	fs := t.flags(name, basePort)
	fs.StringVar(&t.baton, "baton", "bin/baton", "baton binary to measure")
	fs.StringVar(&t.before, "before", "", "second baton binary, measured in the same rounds")
	fs.BoolVar(&t.noPeer, "no-peer", false, "measure only baton, without the other systems")
	return fs
}

// open parses the flags and creates the directory.
func (t *testbed) open(fs *flag.FlagSet, args []string) (err error) {
	if err := fs.Parse(args); err != nil {
		return err
	}
	t.launcher = localnet.NewLauncher()
	if t.temporary = t.dir == ""; t.temporary {
		if t.dir, err = os.MkdirTemp("", "baton-bench-"); err != nil {
			return err
		}
		return os.Chmod(t.dir, traversable)
	}
	return os.MkdirAll(t.dir, traversable)
}

// close stops all clusters. It deletes the data directory if it is temporary, unless the run failed or --keep was
// given.
func (t *testbed) close(failed bool) error {
	t.stopSystems()
	if !t.temporary {
		return nil
	}
	if files, _ := os.ReadDir(t.dir); len(files) > 0 && (t.keep || failed) {
		fmt.Fprintln(os.Stderr, "the files are in", t.dir)
		return nil
	}
	return os.RemoveAll(t.dir)
}

func (t *testbed) stopSystems() {
	for _, s := range t.systems {
		s.signalComet(syscall.SIGCONT)
		var wg sync.WaitGroup
		for _, n := range slices.Concat(s.Nodes, s.Roles) {
			if n.Running() {
				wg.Go(func() { stopProcess(n.Process()) })
			}
		}
		wg.Wait()
		s.Close()
	}
	t.systems = nil
}

// stopProcess shuts a process down gracefully, and kills it if that takes more than 5 seconds.
func stopProcess(p *localnet.Process) { _, _ = p.Terminate(context.Background(), 5*time.Second) }

func funds() map[string]map[string]string {
	fund := map[string]map[string]string{}
	for i := range load.Accounts {
		fund[publicHex(i)] = map[string]string{chain.NativeAsset: fmt.Sprint(startBalance)}
	}
	return fund
}

func publicHex(i int) string { return fundedAccount(i).String() }

func (t *testbed) nodes() int { return cmp.Or(t.size, nodes) }

// add registers a new system that has no nodes yet, and returns it with the first port that it may use.
func (t *testbed) add(name string) (*system, int) {
	s := &system{Cluster: localnet.NewCluster(), name: name, chainID: chainID}
	s.StateCacheBytes = 0 // measure baton's default
	t.systems = append(t.systems, s)
	return s, t.basePort + (len(t.systems)-1)*max(t.nodes(), validators)*localnet.PortStep
}

// addBaton writes the configuration of a baton cluster, without starting it. binary may be a whole command, such as
// "nice -n 5 baton".
func (t *testbed) addBaton(name, binary string, files provision.InitOptions) (s *system, err error) {
	s, files.BasePort = t.add(name)
	s.hosts = files.Hosts
	files.Nodes = t.nodes()
	files.ChainID = chainID
	return s, s.Init(config.Program{Name: "baton"}, strings.Fields(binary), files)
}

// path returns the directory of a cluster.
func (t *testbed) path(name string) string {
	if t.countFsyncs {
		name += "-fsyncs"
	}
	if t.size != 0 {
		name += fmt.Sprint("-", t.size)
	}
	return filepath.Join(t.dir, name)
}

func (t *testbed) startBaton(ctx context.Context, name, binary string) error {
	hosts, err := t.network.addHosts(ctx, t.nodes())
	if err != nil {
		return err
	}
	s, err := t.addBaton(name, binary, provision.InitOptions{
		Out: t.path(name), Fund: funds(), Hosts: hosts, Insecure: len(hosts) > 0, // like the peers that we compare with
	})
	if err != nil {
		return err
	}
	for _, n := range s.Nodes {
		n.Env = t.env
	}
	if len(hosts) > 0 {
		if err := prepareNetworkedCluster(s); err != nil {
			return err
		}
	}
	if t.electionTimeout > 0 {
		for _, n := range s.Nodes {
			if err := n.Configure("election", "timeout", t.electionTimeout.String()); err != nil {
				return err
			}
		}
	}
	return t.start(ctx, s)
}

// prepareNetworkedCluster permits the bootstrap, and moves the key "insecure" from the configs to the environment,
// because the binary of --before may not know it.
func prepareNetworkedCluster(s *system) error {
	var errs []error
	for _, n := range s.Nodes {
		n.Env = append(slices.Clone(n.Env), config.EnvName("insecure")+"=true")
		errs = append(errs, config.Program{}.Edit(n.Config, func(c *config.Config) error {
			c.Reset("insecure")
			return nil
		}, nil))
	}
	data := filepath.Join(filepath.Dir(s.Nodes[0].Config), config.DefaultDataDir)
	return errors.Join(append(errs, provision.PermitBootstrap(data))...)
}

func (t *testbed) start(ctx context.Context, s *system) error {
	if t.countFsyncs || t.slowDisk != nil {
		s.fsyncs.Line = t.slowDisk
		for _, n := range s.Nodes {
			n.Host = &s.fsyncs
		}
	}
	for i, host := range s.hosts {
		if err := t.network.delayPackets(ctx, host, &s.packets); err != nil {
			return err
		}
		s.Nodes[i].Command = onHost(host, s.Nodes[i].Command)
	}
	if err := s.start(ctx); err != nil || t.recipients == 0 {
		return err
	}
	if s.isBaton() { // a peer loads its recipients when it starts
		if err := s.createRecipients(ctx, t.recipients); err != nil {
			return err
		}
	}
	return s.useRecipients(ctx, t.recipients)
}

// startAll starts baton, and then the systems that it is compared with.
func (t *testbed) startAll(ctx context.Context, peers ...string) error {
	err := t.startBaton(ctx, "baton", t.baton)
	if err == nil && t.before != "" {
		err = t.startBaton(ctx, "before", t.before)
	}
	for _, peer := range peers {
		if err == nil && !t.noPeer {
			err = t.startPeer(ctx, peer)
		}
	}
	return err
}

// startPeer starts a cluster of the named peer system. It takes its accounts from baton's genesis file, which must
// already exist.
func (t *testbed) startPeer(ctx context.Context, name string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	s, port := t.add(name)
	size := t.nodes()
	if name == peerComet {
		size = validators
	}
	if s.hosts, err = t.network.addHosts(ctx, size); err != nil {
		return err
	}
	for i := range size {
		host := "127.0.0.1"
		if s.hosts != nil {
			host = s.hosts[i]
		}
		addr := func(k int) string { return fmt.Sprintf("%s:%d", host, port+localnet.PortStep*i+k) }
		m := baseline.Member{ID: fmt.Sprint("node", i+1), Raft: addr(0), Forward: addr(1), API: addr(2)}
		s.members = append(s.members, m)
		file := filepath.Join(t.path(name), m.ID, "config.json")
		s.Add(file, "http://"+m.API, self, name, file)
	}
	genesis := filepath.Join(t.path("baton"), "genesis.json")
	password := rand.Text()
	for _, n := range s.Nodes {
		text, err := json.Marshal(baseline.Config{
			ID: n.ID, DataDir: n.Data, Genesis: genesis, Members: s.members, Timing: t.etcdTiming,
			Password: password, Batch: name == peerPostgresBatch, Recipients: t.recipients,
		})
		err = errors.Join(err, os.MkdirAll(n.Dir, traversable), os.MkdirAll(n.Data, 0o700))
		if err := errors.Join(err, os.WriteFile(n.Config, text, 0o600)); err != nil {
			return err
		}
	}
	return t.start(ctx, s)
}
