package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// ReinitOptions are the options of [Node.Reinit].
type ReinitOptions struct {
	// Force skips the check that the cluster can do without this node's data.
	Force bool
	// AllowFewerCopies skips only the check that a quorum of the members stores this node's blocks.
	AllowFewerCopies bool
	// Delete deletes the contents of the data directory instead of moving the directory aside.
	Delete bool
}

// ReinitResult is the result of [Node.Reinit].
type ReinitResult struct {
	DataDir string `json:"data_dir"`
	// OldDir is the path to which the old directory was moved, or "" if its contents were deleted.
	OldDir string `json:"old_dir"`
	// UniqueHistory describes the history of which OldDir may contain the last copy, or is "" if none was found.
	UniqueHistory string `json:"unique_history,omitempty"`
}

// Reinit gives a stopped node an empty data directory, so that it fetches the chain from its peers on its next start.
// On a member, it first checks that the others have a leader and a majority without this node, and that a quorum of
// them stores its history.
//
// The members cannot fetch history from a replica, or from a node that a recovery has invited, so waiting would not
// help. If such a node may hold the last copy of some history, Reinit moves its directory aside and reports that, but
// refuses to delete it.
func (n *Node) Reinit(ctx context.Context, opts ReinitOptions) (res ReinitResult, err error) {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return res, err
	}
	res.DataDir, err = filepath.EvalSymlinks(cfg.Paths().DataDir)
	if err != nil {
		return res, fmt.Errorf("data_dir: %w; if the directory does not exist, start the node", err)
	}
	var local localHistory
	if !opts.Force {
		local = readLocalHistory(cfg) // needs the directory's lock, so it must precede lockDataDir
	}
	lock, err := lockDataDir(ctx, res.DataDir)
	if err != nil {
		return res, err
	}
	defer lock.Close() //nolint:errcheck // only a lock
	var diverged bool
	switch {
	case opts.Force:
	case cfg.IsReplica():
		res.UniqueHistory, diverged = n.replicaOnlyHistory(ctx, local)
	default:
		if res.UniqueHistory, err = n.checkDataUnneeded(ctx, local, opts.AllowFewerCopies); err != nil {
			return res, err
		}
	}
	if res.UniqueHistory != "" && opts.Delete {
		return res, fmt.Errorf("refusing to delete the data directory, which may contain the last copy of %s: copy "+
			"the contents elsewhere before you add --force", res.UniqueHistory)
	}
	protected := append(cfg.Files(), cfg.Paths().MetaDir, n.ConfigFile)
	// Protect the SQL index too. It may contain blocks that all nodes have pruned, and payments that have not yet been
	// delivered to a webhook. If the processors lack this node's latest block, the index may contain undone blocks, so
	// it is moved aside if it is in the data directory.
	index, err := cfg.SQLiteFile()
	if err != nil {
		return res, fmt.Errorf("refusing to reset the data directory, which may contain the index: %w", err)
	}
	switch _, err := os.Stat(index); {
	case err != nil:
	case !diverged:
		protected = append(protected, index)
	case isInside(index, res.DataDir):
		res.UniqueHistory += ", and the SQL index"
	}
	res.OldDir, err = moveAsideAndRecreate(res.DataDir, opts.Delete, protected...)
	return res, err
}

// localHistory is the history in the data directory of a stopped node.
type localHistory struct {
	id         string
	stored     api.StoredHistory
	height     block.Height // 0 if the directory contains no blocks
	tip        block.Hash   // hash of the block at height
	unreadable bool         // stored contains only the retention period, and height is unknown
}

// readLocalHistory reads a stopped node's history from its data directory, and its retention period from cfg. The
// members may have an outdated report from this node, or none at all.
func readLocalHistory(cfg *config.Config) localHistory {
	local := localHistory{id: cfg.ID}
	r, err := blockstore.OpenPreview(nil, cfg.Paths().DataDir)
	if err == nil {
		defer r.Close() //nolint:errcheck // only read from
		local.height, local.tip = r.Committed().Height, r.Committed().Hash
		local.stored = health.NewStoredHistory(r.Inventory())
	}
	local.unreadable = err != nil && !blockstore.IsDatabaseMissing(cfg.Paths().DataDir)
	local.stored.RetentionMs = cfg.Retention.Period.Std().Milliseconds()
	return local
}

// estimate returns the blocks that the node stores, and their latest height. If its data directory is unreadable, it
// uses the node's last report in c, or else assumes the worst.
func (h localHistory) estimate(c *api.Cluster) (api.StoredHistory, block.Height) {
	if !h.unreadable {
		return h.stored, h.height
	}
	stored := health.WorstCaseHistory()
	if m, found := health.FindMember(c, h.id); found && m.ReportAgeMs >= 0 {
		stored = m.StoredHistory
	}
	stored.RetentionMs = h.stored.RetentionMs
	return stored, c.Height
}

// describeUnreplicated describes the part of the history that no other member of c stores, or returns "" if there is
// none.
func (h localHistory) describeUnreplicated(c *api.Cluster) string {
	stored, height := h.estimate(c)
	return health.UniqueHistory(c, h.id, stored, height)
}

// checkCopies is like [health.CheckCopiesAfterWipe], but relies on h instead of the member's last report.
func (h localHistory) checkCopies(c api.Cluster) error {
	c.Members = slices.Clone(c.Members)
	for i := range c.Members {
		if m := &c.Members[i]; m.ID == h.id {
			m.StoredHistory, m.Height = h.estimate(&c)
		}
	}
	return health.CheckCopiesAfterWipe(&c, h.id)
}

// replicaOnlyHistory describes the history of a stopped replica that its processors are not known to store. diverged
// reports that they lack the replica's latest block, which a recovery may have undone.
func (n *Node) replicaOnlyHistory(ctx context.Context, local localHistory) (unique string, diverged bool) {
	if local.height == 0 && !local.unreadable {
		return "", false
	}
	c, diverged, err := n.queryUpstream(ctx, local)
	switch {
	case err != nil:
		return fmt.Sprintf("this replica's blocks (cannot query the processors: %s)", admin.OneLine(err)), false
	case diverged:
		return fmt.Sprintf("block %d, which the processors have pruned or lost in a recovery", local.height), true
	}
	return local.describeUnreplicated(c), false
}

// queryUpstream returns the view of the cluster from the first of a replica's processors that has a leader, and reports
// whether that processor lacks the replica's latest block. A machine without a leader may belong to the cluster that a
// recovery has replaced.
func (n *Node) queryUpstream(ctx context.Context, local localHistory) (view *api.Cluster, diverged bool, err error) {
	files, err := n.Binary.Open(n.ConfigFile)
	if err != nil {
		return nil, false, err
	}
	replica := processor.NewConfig(files)
	opts := client.Options{HTTP: replica.NewHTTPClient()}
	c, err := client.New(files.Config.Upstream, opts)
	if err != nil {
		return nil, false, err
	}
	defer c.Close()
	for response := range queryNodes(ctx, c, n.Timeout) {
		switch err = response.err; {
		case err != nil:
		case response.report.Cluster.Leader == "":
			err = errors.New("the cluster has no leader")
		case local.unreadable:
			return &response.report.Cluster, false, nil
		default:
			diverged, err = n.lacksTip(ctx, response, opts, local)
			return &response.report.Cluster, diverged, err
		}
	}
	return nil, false, err
}

// lacksTip reports whether the processor that sent response lacks the latest block of local.
func (n *Node) lacksTip(ctx context.Context, response nodeResponse, opts client.Options, local localHistory,
) (bool, error) {
	c, err := client.New([]string{response.url}, opts)
	if err != nil {
		return false, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	switch b, err := c.Block(ctx, local.height); {
	case err == nil:
		return b.Hash != local.tip, nil
	// While a member is down, the lookup of a pruned block fails with 503 instead of 404.
	case client.IsCode(err, api.CodeNotFound), local.height < response.report.Base:
		return true, nil
	default:
		return false, err
	}
}

// lockDataDir locks the data directory of a stopped node, so that the node cannot start while we work on it.
func lockDataDir(ctx context.Context, dir string) (lock io.Closer, err error) {
	if err = admin.CheckStopped(ctx, dir); err == nil {
		lock, err = blockstore.Lock(dir)
	}
	switch {
	case errors.Is(err, blockstore.ErrInUse):
		return nil, fmt.Errorf("%s: %w: stop the node first", dir, blockstore.ErrInUse)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return lock, nil
}

// checkDataUnneeded returns an error with advice unless the cluster can do without a processor's data. If the processor
// is only invited, checkDataUnneeded returns a description of the history that the members lack.
func (n *Node) checkDataUnneeded(ctx context.Context, local localHistory, allowFewerCopies bool,
) (unique string, err error) {
	_, err = n.AwaitSafe(ctx, convergeTimeout, func(c *api.Cluster) error {
		unique, err = local.checkReinit(c, allowFewerCopies)
		return err
	})
	switch {
	case errors.Is(err, errLastCopy):
		return "", fmt.Errorf("%w of %s: run the node until another member has fetched that history (--force accepts "+
			"the loss)", err, unique)
	case errors.Is(err, health.ErrTooFewCopies):
		return "", fmt.Errorf("refusing to reset the data directory: %w: start the node if it can run, and wait for "+
			"`%s check --wipe %s` (--allow-fewer-copies accepts the risk)", err, n.Binary.Name, local.id)
	case errors.Is(err, errPaused):
		return "", fmt.Errorf("refusing to reset the data directory: %w", err)
	case err != nil:
		return "", fmt.Errorf("refusing to reset the data directory, which the cluster may need: %w; if the majority "+
			"is permanently lost, use `%s recover`", err, n.Binary.Name)
	}
	return unique, nil
}

// checkReinit performs the checks of checkDataUnneeded on one view of the cluster.
func (h localHistory) checkReinit(c *api.Cluster, allowFewerCopies bool) (unique string, err error) {
	if err := checkCanRejoin(c, h.id); err != nil {
		return "", err
	}
	if unique = h.describeUnreplicated(c); unique != "" && !slices.Contains(c.Invited, h.id) {
		return unique, errLastCopy
	}
	if allowFewerCopies {
		return unique, nil
	}
	return unique, h.checkCopies(*c)
}

// CheckWipe returns nil if [Node.Reinit] would accept member id once it has stopped, judged by the member's report in
// c.
func CheckWipe(c *api.Cluster, id string) error {
	return cmp.Or(checkCanRejoin(c, id), health.CheckHistoryRedundant(c, id), health.CheckCopiesAfterWipe(c, id))
}

// errLastCopy is returned when a member's data directory contains history that the other members lack.
var errLastCopy = errors.New("refusing to reset the data directory, which may contain the last copy")

// errPaused is returned when a member could not rejoin with an empty data directory because membership changes are
// paused.
var errPaused = errors.New("no node can join while membership changes are paused")

// checkCanRejoin returns nil if the cluster can do without the vote of member id, and the member would be able to
// rejoin with an empty data directory.
func checkCanRejoin(c *api.Cluster, id string) error {
	if c.Leader != "" && slices.Contains(c.Invited, id) {
		// A recovery invited this node. Its data belongs to the old cluster, so the new one does not rely on it.
		return nil
	}
	if err := health.CheckQuorumAfterWipe(c, id); err != nil {
		return err
	}
	switch {
	case c.Leader == "":
		return errors.New("the cluster has no leader")
	case c.PausedUntil > 0:
		return fmt.Errorf("%w (until %s): run `resume` first", errPaused, health.FormatTime(c.PausedUntil))
	}
	return nil
}

// isInside reports whether path is dir, or is below it, after resolving symbolic links.
func isInside(path, dir string) bool {
	info, err := os.Stat(dir)
	if err != nil {
		return false
	}
	resolved, _ := filepath.EvalSymlinks(path) // "" for a path that does not exist
	for at, _ := filepath.Abs(cmp.Or(resolved, path)); at != filepath.Dir(at); at = filepath.Dir(at) {
		if other, err := os.Stat(at); err == nil && os.SameFile(info, other) {
			return true
		}
	}
	return false
}

// moveAsideAndRecreate moves dir aside and creates an empty directory in its place, and returns the new path of the old
// directory. If remove is true, it deletes the contents instead and returns "". It refuses to do either if dir contains
// any of the paths in protected.
func moveAsideAndRecreate(dir string, remove bool, protected ...string) (kept string, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return "", err
	}
	for _, path := range protected {
		if path != "" && isInside(path, dir) {
			return "", fmt.Errorf("the data directory %s also contains %s: move that path out of the directory first",
				dir, path)
		}
	}
	if remove {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			if e.Name() != "lost+found" {
				err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
			}
		}
		return "", err
	}
	kept = dir + ".old-" + time.Now().UTC().Format("20060102-150405")
	for n, first := 2, kept; ; n++ {
		if _, err := os.Lstat(kept); err != nil {
			break
		}
		kept = fmt.Sprint(first, "-", n)
	}
	if err := os.Rename(dir, kept); err != nil {
		return "", fmt.Errorf("%w; if the data directory is a mount point, use --delete after copying the contents "+
			"elsewhere", err)
	}
	if err := os.Mkdir(dir, info.Mode().Perm()); err != nil && !errors.Is(err, fs.ErrExist) {
		return kept, err
	}
	// Without the sync, a power failure could bring the old directory back after the node has rejoined without it.
	return kept, errors.Join(config.PreserveOwner(dir, info), blockstore.SyncDir(blockstore.Disk(), filepath.Dir(dir)))
}
