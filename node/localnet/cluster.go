package localnet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// Cluster is a set of nodes, each running as a separate process. Add all nodes before other goroutines use the
// cluster.
type Cluster struct {
	// Nodes lists the processors. Roles lists all other nodes: replicas, indexers and bridge nodes.
	Nodes, Roles []*Node
	Genesis      *chain.Genesis
	// HTTP is used for all requests to the cluster's nodes.
	HTTP *http.Client
	// StateCacheBytes overrides limits.state_cache_bytes on every node, unless it is 0 or the environment already does
	// so. [NewCluster] sets a small size, because the default assumes that a node has the machine to itself.
	StateCacheBytes int

	launcher *Launcher
	died     chan struct{} // closed on the first unexpected exit

	mu    sync.Mutex
	exits []*Exit
}

// NewCluster returns a cluster without nodes. The caller must call Close.
func NewCluster() *Cluster {
	return &Cluster{
		HTTP:     &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1024, IdleConnTimeout: time.Minute}},
		launcher: NewLauncher(),
		died:     make(chan struct{}),

		StateCacheBytes: settings.SmallStateCacheBytes,
	}
}

// Init writes the files for a new chain and adds its nodes to the cluster, without starting them. binary is the
// command line that invokes the baton binary.
func (c *Cluster) Init(program config.Program, binary []string, opts provision.InitOptions) error {
	files, err := provision.Init(program, opts)
	if err != nil {
		return fmt.Errorf("write the cluster's files: %w", err)
	}
	for i, path := range files.Configs {
		command := slices.Concat(binary, []string{"run", "--config", path})
		if i < len(files.Configs)-opts.Indexers {
			c.Add(path, files.APIURLs[i], command...)
		} else {
			c.AddRole(path, files.APIURLs[i], command...)
		}
	}
	c.Genesis, err = program.LoadGenesis(filepath.Join(opts.Out, "genesis.json"))
	return err
}

// Add adds a processor. Its ID is the name of the directory that contains its config file.
func (c *Cluster) Add(configFile, url string, command ...string) *Node {
	n := c.newNode(configFile, url, command)
	n.Index = len(c.Nodes)
	c.Nodes = append(c.Nodes, n)
	return n
}

// AddRole is like Add, but for a node that is not a processor, such as a replica.
func (c *Cluster) AddRole(configFile, url string, command ...string) {
	c.Roles = append(c.Roles, c.newNode(configFile, url, command))
}

func (c *Cluster) newNode(configFile, url string, command []string) *Node {
	dir := filepath.Dir(configFile)
	return &Node{
		ID: filepath.Base(dir), Dir: dir, Config: configFile, Log: filepath.Join(dir, "log"),
		Data: filepath.Join(dir, "data"), URL: url, Command: command, cluster: c,
	}
}

// URLs returns the API addresses of the processors.
func (c *Cluster) URLs() (urls []string) {
	for _, n := range c.Nodes {
		urls = append(urls, n.URL)
	}
	return urls
}

// Client returns a client that can fail over between all processors. It tries processor i first, where i is taken
// modulo the number of processors.
func (c *Cluster) Client(i int) (*client.Client, error) {
	urls := c.URLs()
	i %= len(urls)
	return client.New(slices.Concat(urls[i:], urls[:i]), client.Options{HTTP: c.HTTP})
}

// WithRole returns the nodes that have the given role, such as [config.RoleListener].
func (c *Cluster) WithRole(role string) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Roles), func(n *Node) bool { return !strings.HasPrefix(n.ID, role) })
}

// Start starts each of the given nodes that is not already running.
func Start(nodes ...*Node) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Start())
	}
	return err
}

// Kill kills the given nodes simultaneously and waits until they have exited.
func Kill(nodes ...*Node) {
	for _, n := range nodes {
		n.SignalKill()
	}
	for _, n := range nodes {
		if p := n.Process(); p != nil {
			p.Kill()
		}
	}
}

// Close kills all nodes.
func (c *Cluster) Close() {
	for _, n := range slices.Concat(c.Nodes, c.Roles) {
		if p := n.Process(); p != nil {
			p.Kill() // even if it has exited, because a worker can outlive its supervisor
		}
	}
	c.launcher.Close()
	c.HTTP.CloseIdleConnections()
}

// Exit describes a process that exited without being asked to.
type Exit struct {
	At   time.Time
	Node string
	PID  int
	// Reason contains the exit status and the last lines of the log.
	Reason string
	// Allowed is true if the exit happened while [Node.AllowExit] was in effect.
	Allowed bool
}

func (e *Exit) Error() string {
	return fmt.Sprintf("%s (pid %d) exited unexpectedly: %s", e.Node, e.PID, e.Reason)
}

func (c *Cluster) recordExit(e *Exit) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.exits = append(c.exits, e); len(c.exits) == 1 {
		close(c.died)
	}
}

// Exits returns all unexpected exits.
func (c *Cluster) Exits() []*Exit {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.exits)
}

// Err returns the first unexpected exit, or nil.
func (c *Cluster) Err() error {
	if exits := c.Exits(); len(exits) > 0 {
		return exits[0]
	}
	return nil
}

// Guard calls f with a context that is canceled as soon as any node exits unexpectedly. It returns that exit as an
// error if there was one, and otherwise the error from f.
func (c *Cluster) Guard(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-c.died:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := f(ctx)
	return cmp.Or(c.Err(), err)
}
