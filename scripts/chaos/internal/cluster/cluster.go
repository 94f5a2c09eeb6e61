package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/scripts/chaos/internal/sandbox"
)

// Ports of every node, as `baton init --hosts` assigns them.
const (
	basePort = 7000
	apiPort  = basePort + 2
)

// Options describes a new cluster.
type Options struct {
	// Binary is the path of the baton program.
	Binary string
	// Dir is an empty folder for the files of the cluster.
	Dir string
	// Hosts has one host for each node.
	Hosts []*sandbox.Host
	// Fund maps the public key of an account, in hex, to its balance at genesis.
	Fund map[string]uint64
	// DiskBytes is the size of each node's disk.
	DiskBytes int64
	// Level is raftify.performance of all nodes. 0 keeps the value that `baton init` writes.
	Level int
	// Env is added to the environment of each node.
	Env []string
	// Versions are the names under which the nodes have the application, the newest first. The genesis file has the
	// last name.
	Versions []string
}

// Cluster is a set of nodes. Create it with [New].
type Cluster struct {
	Nodes   []*Node
	Genesis *chain.Genesis
	Dir     string

	opts  Options
	trace bool // changes only while no node runs
	mu    sync.Mutex
	exits []Exit
}

// Exit describes a process that exited although nothing stopped it.
type Exit struct {
	At   time.Time
	Node string
	// Why has the exit status and the last lines of the log.
	Why string
	// ExitAllowed is true if the node had a disk fault. R24 requires a node to exit then.
	ExitAllowed bool
}

// New writes the files of a cluster and mounts the nodes' disks. It starts no node.
func New(ctx context.Context, o Options) (*Cluster, error) {
	args := []string{"init", "--nodes", strconv.Itoa(len(o.Hosts)), "--out", filepath.Join(o.Dir, "cluster")}
	hosts := make([]string, len(o.Hosts))
	for i, h := range o.Hosts {
		hosts[i] = h.Addr.String()
	}
	args = append(args, "--hosts", strings.Join(hosts, ","), "--base-port", strconv.Itoa(basePort))
	for key, amount := range o.Fund {
		args = append(args, "--fund", key+"="+strconv.FormatUint(amount, 10))
	}
	c := &Cluster{Dir: o.Dir, opts: o}
	if _, err := c.Baton(ctx, args...); err != nil {
		return nil, err
	}
	var err error
	if c.Genesis, err = config.LoadGenesis(filepath.Join(o.Dir, "cluster", "genesis.json")); err != nil {
		return nil, fmt.Errorf("read genesis: %w", err)
	}
	for i, h := range o.Hosts {
		id := "node" + strconv.Itoa(i+1)
		dir := filepath.Join(o.Dir, "cluster", id)
		c.Nodes = append(c.Nodes, &Node{
			ID: id, Index: i, Host: h, Dir: dir, Config: filepath.Join(dir, "config.json"),
			API: "http://" + netip.AddrPortFrom(h.Addr, apiPort).String(),
			Log: filepath.Join(o.Dir, id+".log"), Trace: filepath.Join(o.Dir, id+".trace"), c: c,
		})
		if o.Level > 0 {
			if err := c.Nodes[i].editConfig(func(file map[string]any) error {
				section, ok := file["raftify"].(map[string]any)
				if !ok {
					return fmt.Errorf("%s: no section raftify", c.Nodes[i].Config)
				}
				section["performance"] = o.Level
				return nil
			}); err != nil {
				return nil, errors.Join(err, c.Close(""))
			}
		}
		if err := c.Nodes[i].mount(o.DiskBytes); err != nil {
			return nil, errors.Join(err, c.Close(""))
		}
	}
	return c, nil
}

// Baton runs the program with args in the sandbox's own namespace and returns its stdout. An error contains its stderr.
func (c *Cluster) Baton(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.opts.Binary, args...)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("baton %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return out.Bytes(), nil
}

// HasCommand reports whether the program under test has a command, such as HasCommand(ctx, "member", "leave").
func (c *Cluster) HasCommand(ctx context.Context, words ...string) bool {
	out, err := c.Baton(ctx, append(words, "--help")...)
	return err == nil && bytes.Contains(out, []byte("baton "+strings.Join(words, " ")))
}

// HasFlag reports whether a command of the program under test has a flag.
func (c *Cluster) HasFlag(ctx context.Context, command, flag string) bool {
	out, err := c.Baton(ctx, command, "--help")
	return err == nil && bytes.Contains(out, []byte("--"+flag))
}

// NextVersion returns the version after one of Options.Versions, "" after the newest.
func (c *Cluster) NextVersion(version string) string {
	if i := slices.Index(c.opts.Versions, version); i > 0 {
		return c.opts.Versions[i-1]
	}
	return ""
}

// Trace sets whether nodes write a trace. It takes effect at the next start of a node.
func (c *Cluster) Trace(on bool) { c.trace = on }

// URLs returns the base URL of each node's API.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.API)
	}
	return urls
}

// Node returns the node with the given ID, or nil.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Exits returns all processes that exited although nothing stopped them.
func (c *Cluster) Exits() []Exit {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]Exit(nil), c.exits...)
}

// Close kills all processes and unmounts their disks. If dir is not empty, it first copies the data folders there.
func (c *Cluster) Close(dir string) error {
	var errs []error
	for _, n := range c.Nodes {
		n.Kill()
		errs = append(errs, n.unmount(dir))
	}
	return errors.Join(errs...)
}

// Admin runs a command that uses the node's admin socket.
func (n *Node) Admin(ctx context.Context, args ...string) error {
	_, err := n.c.Baton(ctx, append(args, "--config", n.Config)...)
	return err
}

// SetConfigKey sets a top-level key in the node's config file.
func (n *Node) SetConfigKey(key string, value any) error {
	return n.editConfig(func(file map[string]any) error {
		file[key] = value
		return nil
	})
}

// editConfig changes the node's config file.
func (n *Node) editConfig(edit func(file map[string]any) error) error {
	data, err := os.ReadFile(n.Config)
	if err != nil {
		return err
	}
	var file map[string]any
	if err := json.Unmarshal(data, &file); err != nil {
		return fmt.Errorf("%s: %w", n.Config, err)
	}
	if err := edit(file); err != nil {
		return err
	}
	if data, err = json.MarshalIndent(file, "", "  "); err != nil {
		return err
	}
	return os.WriteFile(n.Config, data, 0o600)
}
