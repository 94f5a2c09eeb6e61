package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/datacmd"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/localnet"
)

const (
	mib = 1 << 20
	// A batch of rows takes about 1 MiB of the state, and is written by one transaction.
	batchRows, rowBytes = 256, 4000
	// almostCheckpoint is a number of batches that is a little too small to trigger a checkpoint.
	almostCheckpoint = 58
	// recentStates is a number of blocks after which a node no longer keeps a state for its cache.
	recentStates = 10
	// diskTimeout is the limit for each wait. Nodes prune and reclaim space every 10 s.
	diskTimeout = 2 * time.Minute
)

// defaultReserve returns the free space below which a cluster with the default settings is read-only.
func defaultReserve() int64 { return int64(settings.Default().Limits.MinFreeBytes / 4) }

// withPrivateMounts runs test in a child process that has its own mount namespace.
func withPrivateMounts(t *testing.T, test func()) {
	t.Helper()
	const isChild = "TEST_HAS_PRIVATE_MOUNTS"
	if os.Getenv(isChild) != "" {
		test()
		return
	}
	if testing.Short() {
		t.Skip("too long for -short")
	}
	unshare := []string{"--mount", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if exec.CommandContext(t.Context(), "unshare", append(unshare, "true")...).Run() != nil {
		t.Skip("needs root and namespaces")
	}
	t.Parallel() // these tests mostly wait
	cmd := exec.CommandContext(t.Context(), "unshare", append(unshare, os.Args[0], "-test.run=^"+t.Name()+"$")...)
	cmd.Env = append(os.Environ(), isChild+"=1", asBaton+"=")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// diskCluster is a cluster that runs [newRowsApp] with the default reserve. Each node has its own small file system.
type diskCluster struct {
	*localnet.Cluster
	t          *testing.T
	program    *rootcmd.CLI
	dir        string
	processors []*localnet.Node
	sender     *client.Sender
}

// newDiskCluster starts a cluster. env contains settings for all nodes.
func newDiskCluster(t *testing.T, nodes, replicas int, env ...string) *diskCluster {
	t.Helper()
	c := &diskCluster{
		Cluster: localnet.NewCluster(), t: t, program: rootcmd.New("baton", cmdutil.Registered(), newRowsApp()), dir: t.TempDir(),
	}
	base, err := localnet.FindPorts(t.Context(), nodes+replicas)
	c.must(err)
	c.must(c.Init(c.program.Binary.Program, os.Args[:1], provision.InitOptions{
		Out: c.dir, Nodes: nodes, Replicas: replicas, BasePort: base, ChainVersion: "rows-1", Apps: c.program.Apps,
		Fund: map[string]map[string]string{apptest.Account("ann").String(): {"native": "1000"}},
	}))
	for _, n := range c.Nodes {
		c.mount(n)
		n.Env = slices.Concat(env, []string{
			asBaton + "=rows", "BATON_ELECTION_TIMEOUT=2s", "BATON_LIMITS_GROWTH_RATE=0",
			fmt.Sprint("BATON_LIMITS_MIN_FREE_BYTES=", settings.Default().Limits.MinFreeBytes),
		})
	}
	t.Cleanup(c.Close)
	c.processors = c.Nodes[:nodes]
	c.must(localnet.Start(c.Nodes...))
	c.sender = c.client(c.processors...).NewSender(apptest.Key("ann"))
	c.addBlocks(1)
	return c
}

func (c *diskCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		for _, n := range c.Nodes {
			c.t.Logf("%s:\n%s", n.ID, localnet.Tail(n.Log, 10))
		}
		c.t.Fatal(err)
	}
}

// mount moves a node's data directory to a tmpfs, which uses memory only for the data stored on it.
func (c *diskCluster) mount(n *localnet.Node) {
	initial := n.Data + ".initial"
	c.must(os.MkdirAll(n.Data, 0o700))
	c.must(os.Rename(n.Data, initial))
	c.must(os.Mkdir(n.Data, 0o700))
	c.must(syscall.Mount("tmpfs", n.Data, "tmpfs", 0, "size=4g,mode=0700"))
	c.t.Cleanup(func() { c.must(syscall.Unmount(n.Data, syscall.MNT_DETACH)) })
	c.must(os.CopyFS(n.Data, os.DirFS(initial)))
}

func (c *diskCluster) usage(n *localnet.Node) (used, free int64) {
	var fs syscall.Statfs_t
	c.must(syscall.Statfs(n.Data, &fs))
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize, int64(fs.Bavail) * fs.Bsize
}

// leaveFree resizes the disks so that the given number of bytes is free, as if another program had taken the rest.
func (c *diskCluster) leaveFree(bytes int64) {
	for _, n := range c.Nodes {
		used, _ := c.usage(n)
		c.must(syscall.Mount("", n.Data, "", syscall.MS_REMOUNT, fmt.Sprint("size=", used+bytes)))
	}
}

func (c *diskCluster) client(nodes ...*localnet.Node) *client.Client {
	var urls []string
	for _, n := range nodes {
		urls = append(urls, n.URL)
	}
	cl, err := client.New(urls, client.Options{HTTP: c.HTTP})
	c.must(err)
	c.t.Cleanup(cl.Close)
	return cl
}

// do calls f with a context that ends when a node exits, or after [diskTimeout].
func (c *diskCluster) do(f func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), diskTimeout)
	defer cancel()
	c.must(errors.Join(c.Guard(ctx, f), c.Err()))
}

func (c *diskCluster) await(what string, ready func() bool) {
	c.t.Helper()
	c.do(func(ctx context.Context) error {
		return localnet.Await(ctx, diskTimeout, what, func() (bool, error) { return ready(), nil })
	})
}

func (c *diskCluster) send(m fillRows) {
	c.t.Helper()
	c.do(func(ctx context.Context) error {
		_, err := c.sender.Send(ctx,
			fmt.Appendf(nil, `{"type":"fill","first":%d,"count":%d,"bytes":%d}`, m.First, m.Count, m.Bytes))
		return err
	})
}

// write gives the rows in the batches from first up to end values of the given size.
func (c *diskCluster) write(first, end, bytes uint64) {
	c.t.Helper()
	for batch := first; batch < end; batch++ {
		c.send(fillRows{First: batch * batchRows, Count: batchRows, Bytes: bytes})
	}
}

// addBlocks adds blocks that hardly change the state.
func (c *diskCluster) addBlocks(count int) {
	c.t.Helper()
	for range count {
		c.send(fillRows{})
	}
}

// hold holds the latest height on every node, which writes a checkpoint.
func (c *diskCluster) hold() {
	c.t.Helper()
	for _, n := range c.Nodes {
		// A checkpoint that is being written counts twice, so a node with little space may refuse at first.
		cl := c.client(n)
		c.await("a hold on "+n.ID, func() bool {
			ctx, cancel := context.WithTimeout(c.t.Context(), diskTimeout)
			defer cancel()
			_, err := cl.Snapshot(ctx)
			return err == nil
		})
	}
}

// awaitFull waits until all nodes are up and report a full disk, or until all are up and none does.
func (c *diskCluster) awaitFull(want bool) {
	c.t.Helper()
	for _, n := range c.Nodes {
		c.await(fmt.Sprintf("disk_full to be %t on %s", want, n.ID), func() bool {
			var s api.Status
			err := n.GetJSON(c.t.Context(), diskTimeout, "/v1/status", &s)
			_, full := health.FindProblem(s.Problems, api.ReasonDiskFull)
			return err == nil && full == want
		})
	}
}

// wantRows checks that `query` lists several pages of rows from the given nodes.
func (c *diskCluster) wantRows(nodes ...*localnet.Node) {
	c.t.Helper()
	const limit = 2*batchRows + 100
	out := clitest.MustSucceed(c.t, c.program, "query", "rows", "--json", "--limit", strconv.Itoa(limit), "--timeout", "2m",
		"--api", strings.Join(c.client(nodes...).URLs(), ","))
	var page api.MapPage
	if clitest.ReadJSON(c.t, out, &page); len(page.Entries) != limit {
		c.t.Errorf("query listed %d rows, want %d", len(page.Entries), limit)
	}
	c.must(c.Err())
}

func (c *diskCluster) restart() {
	localnet.Kill(c.Nodes...)
	c.must(localnet.Start(c.Nodes...))
}

// tableBytes returns the size of a node's table files.
func tableBytes(n *localnet.Node) (size int64) {
	paths, _ := filepath.Glob(filepath.Join(n.Data, "*.sst")) // fails only for a malformed pattern
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil { // a compaction may have deleted the file
			size += info.Size()
		}
	}
	return size
}

// Another program leaves too little space for a checkpoint. Readers and backups must not crash the nodes by requesting
// one, and must still get everything that does not need it.
func TestFullDisksStayReadable(t *testing.T) {
	withPrivateMounts(t, func() {
		c := newDiskCluster(t, 3, 1)
		node, replica := c.Nodes[0], c.Nodes[3]
		run := func(args ...string) string { return clitest.MustSucceed(t, c.program, args...) }
		recipient := run("key", "backup", "--genesis", c.dir+"/genesis.json", "--out", c.dir+"/backup.key")
		store := t.TempDir()
		run("config", "set", "--config", node.Config, "backup.to", store, "backup.recipient", strings.TrimSpace(recipient))
		c.write(0, almostCheckpoint, rowBytes)
		for _, n := range c.Nodes {
			// A linearizable read waits until the node has the latest block.
			c.do(func(ctx context.Context) error { return c.client(n).QueryMap(ctx, "", nil, new(api.Maps)) })
		}
		c.leaveFree(50 * mib)
		c.awaitFull(true)

		c.wantRows(c.processors...)
		c.wantRows(replica)
		for _, args := range [][]string{
			{"query", "--hold", "--timeout", "2m", "--api", replica.URL},
			{"block", "export", "--state", "--out", c.dir + "/chain", "--config", node.Config},
			{"backup", "--config", node.Config},
		} {
			clitest.MustContain(t, clitest.MustFail(t, c.program, args...), "not enough disk space")
		}
		backups := datacmd.BackupNode{}
		backups.Binary, backups.ConfigFile, backups.Timeout = &c.program.Binary, node.Config, diskTimeout
		status, err := backups.BackupStatus(t.Context())
		if c.must(err); !slices.Equal(status.Record.Saved, []block.HeightRange{status.Blocks}) {
			t.Errorf("the backup saved blocks %v of %v", status.Record.Saved, status.Blocks)
		}

		c.restart()
		c.wantRows(c.processors...)
		c.leaveFree(50 * mib) // the restart can free enough space to restore the reserve
		c.awaitFull(true)
		c.wantRows(c.processors...)

		c.leaveFree(2048 * mib)
		c.awaitFull(false)
		c.addBlocks(1)
		run("backup", "--config", node.Config)
	})
}

// A node fills its own disk, and the last block that it accepts triggers a checkpoint of the maximum size.
func TestReserveCoversTheLastCheckpoint(t *testing.T) {
	withPrivateMounts(t, func() {
		c := newDiskCluster(t, 1, 0)
		c.write(0, almostCheckpoint, rowBytes)
		c.leaveFree(defaultReserve() + 4*mib)
		c.send(fillRows{First: almostCheckpoint * batchRows, Count: 8 * batchRows, Bytes: rowBytes})
		c.awaitFull(true)
		c.hold()
		c.wantRows(c.Nodes...)
		// The node must also start on the full disk. It then deletes its old WAL files, which restores the reserve.
		c.restart()
		c.wantRows(c.Nodes...)
		c.awaitFull(false)
		c.addBlocks(1)
	})
}

// Held heights have filled the disks. The processor and the replica release them and resume without a restart, although
// most of the stored state is still in use.
func TestFullDiskReclaimsHeldStates(t *testing.T) {
	withPrivateMounts(t, func() {
		const stateBatches, changedBatches, holds = 56, 10, 4
		c := newDiskCluster(t, 1, 1, "BATON_STATE_KEEP=1")
		c.write(0, stateBatches, rowBytes)
		for range holds + 1 {
			c.hold()
			c.write(0, changedBatches, rowBytes)
		}
		c.addBlocks(recentStates)
		c.leaveFree(defaultReserve() - 10*mib)
		for _, n := range c.Nodes {
			c.await("free space on "+n.ID, func() bool { _, free := c.usage(n); return free > defaultReserve()+10*mib })
		}
		c.awaitFull(false)
		c.addBlocks(1)
		c.wantRows(c.Nodes...)
	})
}

// An application deletes most of its data, and then becomes idle.
func TestDeletedStateReturnsItsSpace(t *testing.T) {
	withPrivateMounts(t, func() {
		const batches, keptBatches, checkpointBlocks = 40, 3, 10
		c := newDiskCluster(t, 1, 0, "BATON_STATE_KEEP=1", fmt.Sprint("BATON_STATE_CHECKPOINT_BLOCKS=", checkpointBlocks))
		node := c.Nodes[0]
		c.write(0, batches, rowBytes)
		c.addBlocks(checkpointBlocks)
		var before int64
		c.await("a checkpoint of the rows", func() bool { before = tableBytes(node); return before > batches*mib*9/10 })
		c.write(keptBatches, batches, 0)
		c.addBlocks(2*checkpointBlocks + recentStates)
		c.await("smaller tables", func() bool { return tableBytes(node) < before/4 })
		t.Logf("the tables shrank from %d to %d KiB", before>>10, tableBytes(node)>>10)
		c.wantRows(node)
	})
}
