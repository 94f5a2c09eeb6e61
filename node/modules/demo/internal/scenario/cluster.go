package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
)

const (
	// startBalance is the initial balance of every account.
	startBalance = 1_000_000_000
	// waitTimeout is the timeout for every wait in the demo. A healthy cluster needs only seconds.
	waitTimeout = 2 * time.Minute
	// pollInterval is the interval at which each node's status is polled. It does not affect the reported waiting
	// times, which the clients measure themselves.
	pollInterval = 40 * time.Millisecond
	pollTimeout  = 2 * time.Second
	// checkpointBlocks is the checkpoint interval in blocks. It is low so that even the demo's short chain has
	// checkpoints for fast sync.
	checkpointBlocks = 200
	// maxLogErrors is the maximum number of log lines included in a report.
	maxLogErrors = 20
)

// cluster is a cluster on loopback, together with a watcher that polls each node's status.
type cluster struct {
	*localnet.Cluster
	watcher  *localnet.Watcher
	basePort int
}

// newCluster selects ports and writes the files of a cluster. It starts no node. The caller must call close.
func newCluster(ctx context.Context, opts Options, files provision.InitOptions) (_ *cluster, err error) {
	base := opts.BasePort
	if base == 0 {
		base, err = localnet.FindPorts(ctx, files.Nodes)
	} else if err = localnet.CheckPorts(ctx, base, files.Nodes); err != nil {
		err = fmt.Errorf("--base-port %d: %w; omit --base-port to select free ports", base, err)
	}
	if err != nil {
		return nil, err
	}
	files.BasePort = base
	files.ChainVersion = opts.App.Version
	files.Apps = []chain.App{opts.App}
	files.App = opts.Section
	c := localnet.NewCluster()
	if err := c.Init(opts.Program, []string{opts.Binary}, files); err != nil {
		c.Close()
		return nil, err
	}
	return &cluster{Cluster: c, watcher: c.Watch(pollInterval, pollTimeout), basePort: base}, nil
}

func (c *cluster) close() {
	c.Close()
	c.watcher.Close()
}

func (c *cluster) await(ctx context.Context, what string, ready func() bool) error {
	return c.watcher.Await(ctx, waitTimeout, what, ready)
}

// awaitLeader waits for a leader whose term is greater than after.
func (c *cluster) awaitLeader(ctx context.Context, after uint64) (n *localnet.Node, term uint64, err error) {
	err = c.await(ctx, "a leader", func() bool {
		n, term = c.watcher.LeaderAfter(after)
		return n != nil
	})
	return n, term, err
}

// awaitHeight waits until a status of n that was polled after since shows a leader and a final height of at least h.
func (c *cluster) awaitHeight(ctx context.Context, n *localnet.Node, h client.Height, since time.Time) error {
	return c.await(ctx, fmt.Sprintf("%s to reach height %d", n.ID, h), func() bool {
		s := c.watcher.Status(n.Index)
		return s.Up && s.At.After(since) && s.Height >= h && s.Leader != ""
	})
}

// awaitReady waits until /readyz returns 200 on each of the given nodes.
func (c *cluster) awaitReady(ctx context.Context, nodes ...*localnet.Node) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for _, n := range nodes {
		if err := c.await(ctx, n.ID+" to be ready", func() bool {
			_, err := n.Get(ctx, "/readyz")
			return err == nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// stopAll stops all processors with SIGTERM, always the leader first, so that it can transfer leadership.
func (c *cluster) stopAll(ctx context.Context) error {
	var errs []error
	for _, n := range c.Nodes {
		for n.Running() {
			next := c.watcher.Leader()
			if next == nil || !next.Running() {
				next = n
			}
			_, err := next.Terminate(ctx, waitTimeout)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// verifyDirs verifies the data directories of all nodes. All nodes must be stopped.
func (c *cluster) verifyDirs(app chain.App) error {
	genesis, err := checker.GenesisBlock(c.Genesis, app)
	if err != nil {
		return err
	}
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		wg.Go(func() {
			report, err := blockstore.VerifyDir(nil, n.Data, new(c.Genesis.Signers()), genesis.Hash(), nil)
			if err == nil && !report.OK() {
				err = fmt.Errorf("data directory of %s: %w", n.ID, errors.Join(report.Problems...))
			}
			errs[i] = err
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// removeData deletes the data directory of a killed node. The node's worker process can briefly outlive its supervisor
// and may still be writing to the directory.
func removeData(ctx context.Context, n *localnet.Node) error {
	return localnet.Await(ctx, waitTimeout, "an empty disk", func() (bool, error) { return true, os.RemoveAll(n.Data) })
}

// countSnapshotInstalls returns the number of snapshots that a node has installed, according to its log.
func countSnapshotInstalls(n *localnet.Node) int {
	log, _ := os.ReadFile(n.Log) // a missing log counts as no snapshots
	return strings.Count(string(log), "installed snapshot; the local chain continues from this committed block")
}

// logErrors returns the first maxLogErrors error lines in the nodes' logs.
func (c *cluster) logErrors() []string {
	var out []string
	for _, n := range c.Nodes {
		data, err := os.ReadFile(n.Log)
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(data)) {
			bad := strings.Contains(line, " ERR ") || strings.Contains(line, " FTL ") ||
				strings.Contains(line, "panic") || strings.Contains(line, "DATA RACE")
			if bad && len(out) < maxLogErrors {
				out = append(out, n.ID+": "+strings.TrimSpace(line))
			}
		}
	}
	return out
}

// Sources returns one checker.Source per processor, so that their chains can be audited.
func (c *cluster) Sources() (all []checker.Source, err error) {
	for _, n := range c.Nodes {
		cl, err := client.New([]string{n.URL}, client.Options{HTTP: c.HTTP})
		if err != nil {
			return nil, err
		}
		all = append(all, checker.Source{ID: n.ID, Client: cl})
	}
	return all, nil
}
