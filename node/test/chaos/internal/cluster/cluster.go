// Package cluster extends a [localnet.Cluster] with hosts, disks and fault injection. It uses only the interfaces
// available to operators: the command line, the HTTP API, config files and signals.
package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/chaos/internal/sandbox"
)

// Ports of every node, as `baton init --hosts` assigns them.
const (
	basePort = 7000
	peerPort = basePort
	apiPort  = basePort + 2
)

// Options describes a new cluster.
type Options struct {
	// Binary is the path of the baton binary.
	Binary string
	// Dir is an empty directory for the files of the cluster.
	Dir string
	// Hosts has one host for each node.
	Hosts []*sandbox.Host
	// Fund maps the public key of an account, in hex, to its balance at genesis.
	Fund map[string]uint64
	// DiskBytes is the size of each node's disk.
	DiskBytes int64
	// ElectionTimeout is election.timeout of all nodes. 0 keeps the default.
	ElectionTimeout time.Duration
	// Env is added to the environment of each node.
	Env []string
	// Versions lists the application version names that the nodes support, latest first. The genesis file uses the last
	// name.
	Versions []string
	// ReplicaHost, if not nil, adds two replicas and an indexer to Roles, in that order, and runs them. It must be
	// baton-chaos's own host, because they listen on its loopback address.
	ReplicaHost *sandbox.Host
}

// Cluster is a set of nodes. Create it with [New].
type Cluster struct {
	*localnet.Cluster
	// Nodes wraps the embedded cluster's nodes, adding their disks.
	Nodes []*Node

	opts Options
}

// New writes the files of a cluster and mounts the nodes' disks. It starts no node.
func New(ctx context.Context, o Options) (*Cluster, error) {
	args := []string{"init", "--nodes", strconv.Itoa(len(o.Hosts)), "--out", filepath.Join(o.Dir, "cluster")}
	args = append(args, "--hosts", o.addresses(), "--base-port", strconv.Itoa(basePort), "--insecure")
	for key, amount := range o.Fund {
		args = append(args, "--fund", key+"="+strconv.FormatUint(amount, 10))
	}
	var roles []string
	if o.ReplicaHost != nil {
		args = append(args, "--replicas", "2", "--indexers", "1")
		roles = []string{"replica1", "replica2", "indexer1"}
	}
	c := &Cluster{Cluster: localnet.NewCluster(), opts: o}
	if _, err := c.Baton(ctx, args...); err != nil {
		return nil, err
	}
	var err error
	if c.Genesis, err = (config.Program{}).LoadGenesis(filepath.Join(o.Dir, "cluster", "genesis.json")); err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}
	// A replica reports only the first few versions that the chain has not passed, and the leader refuses to propose a
	// version that a replica does not report. So list the next version first.
	oldestFirst := slices.Clone(o.Versions)
	slices.Reverse(oldestFirst)
	for _, id := range roles {
		file := filepath.Join(o.Dir, "cluster", id, "config.json")
		cfg, err := config.Program{Name: "baton"}.Load(file)
		if err != nil {
			return nil, err
		}
		c.AddRole(file, "http://"+cfg.API.Listen, o.Binary, "run", "--config", file, versionsFlag(oldestFirst))
		c.Roles[len(c.Roles)-1].Host = o.ReplicaHost
	}
	if err := c.addProcessors(); err != nil {
		return nil, errors.Join(err, c.Close(""))
	}
	if _, err := c.Baton(ctx, "bootstrap", "--config", c.Nodes[0].Config); err != nil {
		return nil, errors.Join(err, c.Close(""))
	}
	return c, nil
}

// addresses returns the addresses of the hosts, separated by commas.
func (o *Options) addresses() string {
	var all []string
	for _, h := range o.Hosts {
		all = append(all, h.Addr.String())
	}
	return strings.Join(all, ",")
}

func versionsFlag(versions []string) string { return "--versions=" + strings.Join(versions, ",") }

// addProcessors adds a node with a disk for each host. Their config files must exist.
func (c *Cluster) addProcessors() error {
	o := &c.opts
	for i, h := range o.Hosts {
		id := "node" + strconv.Itoa(i+1)
		file := filepath.Join(o.Dir, "cluster", id, "config.json")
		n := &Node{Trace: filepath.Join(o.Dir, id+".trace"), PeerAddr: netip.AddrPortFrom(h.Addr, peerPort), c: c}
		n.Node = c.Add(file, "http://"+netip.AddrPortFrom(h.Addr, apiPort).String(),
			o.Binary, "run", "--config", file, versionsFlag(o.Versions), "--trace", n.Trace)
		n.Host = h
		n.Log = filepath.Join(o.Dir, id+".log")
		n.Env = append(slices.Clone(o.Env), "BATON_CLOCK="+n.clockFile(), "BATON_DISK="+n.diskFaultFile(),
			"GOMAXPROCS="+strconv.Itoa(maxProcs(i)))
		c.Nodes = append(c.Nodes, n)
		if err := n.mount(o.DiskBytes); err != nil {
			return err
		}
		if o.ElectionTimeout > 0 {
			if err := n.Configure("election", "timeout", o.ElectionTimeout.String()); err != nil {
				return err
			}
		}
	}
	return nil
}

// maxProcs returns GOMAXPROCS for processor i. A leader builds blocks early only with four or more, so every cluster
// mixes both kinds of nodes, regardless of this machine's cores.
func maxProcs(i int) int {
	procs := []int{4, 2, 8, 3}
	return procs[i%len(procs)]
}

// Baton runs the baton binary with args in the sandbox's initial namespace, and returns its stdout. If the command
// fails, the error includes its stderr.
func (c *Cluster) Baton(ctx context.Context, args ...string) ([]byte, error) {
	return c.run(ctx, (*exec.Cmd).Start, args...)
}

// run is like Baton, but uses start to start the process.
func (c *Cluster) run(ctx context.Context, start func(*exec.Cmd) error, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.opts.Binary, args...)
	if args[0] != "init" { // with the flag, init would write the latest version to the genesis file
		cmd.Args = append(cmd.Args, versionsFlag(c.opts.Versions))
	}
	var out, stderr bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &stderr
	err := start(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return nil, fmt.Errorf("baton %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return out.Bytes(), nil
}

// RootKey returns the path of the root key.
func (c *Cluster) RootKey() string {
	return filepath.Join(c.opts.Dir, "cluster", "roots", "root1.json")
}

// NextVersion returns the successor of version in Options.Versions, or "" if version is the latest.
func (c *Cluster) NextVersion(version string) string {
	if i := slices.Index(c.opts.Versions, version); i > 0 {
		return c.opts.Versions[i-1]
	}
	return ""
}

// Node returns the node with the given ID, which must exist.
func (c *Cluster) Node(id string) *Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.ID == id })]
}

// Close kills all processes and unmounts their disks. If dir is not empty, it first copies the data directories there.
func (c *Cluster) Close(dir string) error {
	c.Cluster.Close()
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.unmount(dir))
	}
	return errors.Join(errs...)
}

// Admin runs a command that uses the node's admin socket.
func (n *Node) Admin(ctx context.Context, args ...string) error {
	_, err := n.c.Baton(ctx, append(args, "--config", n.Config)...)
	return err
}

// Sources returns one checker.Source per processor, so that their chains can be audited.
func (c *Cluster) Sources() (all []checker.Source, err error) {
	for _, n := range c.Cluster.Nodes {
		cl, err := client.New([]string{n.URL}, client.Options{HTTP: c.HTTP})
		if err != nil {
			return nil, err
		}
		all = append(all, checker.Source{ID: n.ID, Client: cl})
	}
	return all, nil
}
