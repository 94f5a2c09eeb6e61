package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
)

// Interval is the age at which a state is no longer recent. It is shorter than the period of baton-backup.timer (4.5 to
// 5 minutes), so the node that saved the latest state always finds the next one due, unless another node was faster.
const Interval = 4 * time.Minute

const (
	// blocksTime is how long a run saves blocks before it saves the state.
	blocksTime = 2 * time.Minute
	// costFactor is how many times its cost a scheduled run waits after a state. The cost is the time for which the
	// node sends the state. The node works for a third of that time, and the command for less than half as long.
	costFactor = 5
	// maxByteCost bounds the cost of a state by its size, because a pause of the machine would count, too. It is about
	// three times the usual cost.
	maxByteCost = 2 * time.Microsecond
	// maxRanges bounds the record. Only foreign names can cause so many gaps.
	maxRanges = 64
)

// Node is the running processor that a [Job] backs up. server.Backups describes the first four methods.
type Node interface {
	BackupStatus(ctx context.Context) (api.BackupStatus, error)
	RecordBackup(ctx context.Context, r api.BackupRecord) error
	ExportState(ctx context.Context, w io.Writer) error
	ExportHistory(ctx context.Context, w io.Writer, blocks api.HeightRange) error
	// Manifest returns the origin and the files of the node, as they are now.
	Manifest(ctx context.Context) (*Manifest, error)
}

// Job has the settings of a run.
type Job struct {
	Node      Node
	Store     Store
	Recipient *age.X25519Recipient
	// Source is the hash of the content of the genesis file, see [Key].
	Source block.Hash
	// KeepDays is the number of days of which a state stays.
	KeepDays int
	// Scheduled is set for the timer, which runs on all nodes. Such a run saves the missing blocks like any other, but
	// it saves a state only if the node is ready and the store contains no recent state.
	Scheduled bool
	// Interval is how long a state counts as recent, normally [Interval]. Large states count for longer.
	Interval time.Duration
	// Recheck forgets which blocks are saved, and takes as long as it needs to save the missing ones.
	Recheck bool
}

// Result is what a run has done.
type Result struct {
	// Prefix is "" if a scheduled run finds a node that has no block or has not joined its cluster.
	Prefix string `json:"prefix"`
	// State is the name of the saved state, "" for none. Newest describes the newest state in the prefix.
	State  string     `json:"state"`
	Newest api.Backup `json:"newest"`
	// Blocks is the number of the saved blocks, and Bytes the size of all saved files.
	Blocks uint64 `json:"blocks"`
	Bytes  int64  `json:"bytes"`
	// Removed has the names of the states that were deleted.
	Removed  []string `json:"removed"`
	Warnings []string `json:"warnings"`
}

// run is one run of a Job.
type run struct {
	*Job
	start  time.Time
	status api.BackupStatus
	newest stateFile
	saved  ranges
	cost   time.Duration
	result Result
}

// Run saves whatever is missing from the store, and records the outcome on the node, even if it fails.
func (j *Job) Run(ctx context.Context) (Result, error) {
	status, err := j.Node.BackupStatus(ctx)
	if err != nil {
		return Result{}, err
	}
	r := &run{Job: j, start: time.Now(), status: status, result: Result{Removed: []string{}, Warnings: []string{}}}
	states, err := r.readStates(ctx)
	if err != nil {
		return r.result, Fail(ctx, j.Node, err)
	}
	if r.result.Prefix != "" {
		err = r.save(ctx, states)
	}
	record := api.BackupRecord{
		State: r.newest.name, Saved: r.saved[max(0, len(r.saved)-maxRanges):], StateCostMs: r.cost.Milliseconds(),
		Error: errorText(err), Warning: strings.Join(r.result.Warnings, "; "),
	}
	if r.newest.name != "" {
		h := r.newest.height
		record.Newest = api.Backup{Time: r.newest.time.UnixMilli(), Height: h, From: r.saved.downFrom(h)}
	}
	r.result.Newest = record.Newest
	return r.result, errors.Join(err, j.Node.RecordBackup(ctx, record))
}

// Fail leaves the reason with the node for which a run could not begin. It returns an error with that reason.
func Fail(ctx context.Context, n Node, cause error) error {
	status, err := n.BackupStatus(ctx)
	if err == nil {
		status.Record.Error = errorText(cause)
		err = n.RecordBackup(ctx, status.Record)
	}
	return errors.Join(cause, err)
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%.400s", admin.OneLine(err))
}

// readStates returns the states of the node's prefix, and takes over what is still true of the node's record.
func (r *run) readStates(ctx context.Context) ([]stateFile, error) {
	prefix := prefixOf(r.status.Cluster, r.Recipient.String())
	states, _, err := listStates(ctx, r.Store, prefix)
	if err != nil || r.Scheduled && (r.status.Blocks.To == 0 || r.status.Cluster.IsZero() || !r.status.Joined) {
		return nil, err
	}
	r.result.Prefix = prefix
	record := r.status.Record
	r.cost = time.Duration(record.StateCostMs) * time.Millisecond
	for _, s := range states {
		// Without the recorded state this may be another prefix, a new volume, or the directory below a mount.
		if s.name == record.State && !r.Recheck {
			r.saved = record.Saved
		}
		if s.time.After(r.newest.time) && !s.future(r.start) && s.height <= r.status.Blocks.To {
			r.newest = s
		}
	}
	return states, nil
}

// save saves the missing blocks, and a state if one is due.
func (r *run) save(ctx context.Context, states []stateFile) error {
	if r.Scheduled && !r.status.Ready {
		return r.saveBlocks(ctx, r.status.Blocks.To, blocksTime)
	}
	r.thin(ctx, states) // first, because the store may be full
	if r.Scheduled && r.start.Sub(r.newest.time) < max(r.Interval, costFactor*r.cost) {
		return r.saveBlocks(ctx, r.status.Blocks.To, blocksTime)
	}
	// Another node may have saved a state while a slow store delayed this run. The export is at least as high as that
	// state, so it must not get an earlier time, or a restore would ask which of the two is right (F8).
	r.start = time.Now()
	export, err := openState(ctx, r.Node)
	if err != nil {
		return err
	}
	defer export.close()
	// The blocks come first: without those just below it, a state leads to no older block. But after their failure the
	// state is still worth more than they are.
	h := export.Header().To
	err = r.saveBlocks(ctx, h, blocksTime)
	if err = errors.Join(err, r.saveState(ctx, export)); err == nil && r.Recheck {
		return r.saveBlocks(ctx, h, 1<<63-1)
	}
	return err
}

// saveBlocks saves the blocks up to top that the store lacks, highest first. It stops at a missing block that the node
// lacks too, or when the time limit has passed. Two nodes may save the same blocks, which is harmless.
func (r *run) saveBlocks(ctx context.Context, top block.Height, limit time.Duration) error {
	listed := map[block.Height]bool{}
	for began := time.Now(); time.Since(began) < limit; {
		gap, found := r.saved.highestGap(api.HeightRange{From: 1, To: top})
		if !found {
			break
		}
		group := groupOf(gap.To)
		gap.From = max(gap.From, group, r.status.Blocks.From)
		var err error
		switch {
		case !listed[group]:
			listed[group] = true
			err = r.readGroup(ctx, group, top)
		case gap.To < gap.From:
			return nil
		default:
			err = r.saveSegment(ctx, gap)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readGroup replaces what the record has of a group by the names in the store. It ignores a name with a block that this
// node has not seen yet: if that name is wrong, the block would never be saved.
func (r *run) readGroup(ctx context.Context, group, top block.Height) error {
	segments, _, err := listSegments(ctx, r.Store, r.result.Prefix, group)
	if err != nil {
		return err
	}
	var found []api.HeightRange
	for _, s := range segments {
		if s.To <= max(top, r.status.Blocks.To) {
			found = append(found, s.HeightRange)
		}
	}
	r.saved = r.saved.without(api.HeightRange{From: group, To: group + groupSize - 1}).with(found...)
	return nil
}

// saveSegment saves the newest blocks of a range, as many as the node puts into one history.
func (r *run) saveSegment(ctx context.Context, blocks api.HeightRange) error {
	var history bytes.Buffer
	err := r.Node.ExportHistory(ctx, &history, blocks)
	if err == nil {
		err = archive.ReadHistory(bytes.NewReader(history.Bytes()), func(b archive.OldBlock) error {
			blocks.From = b.Height()
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("read the blocks up to %d from the node (see its log): %w", blocks.To, err)
	}
	encrypted, err := age.EncryptReader(&history, r.Recipient)
	if err != nil {
		return err
	}
	size, err := put(ctx, r.Store, segmentName(r.result.Prefix, blocks, r.start, r.status.ID), encrypted)
	if err != nil {
		return err
	}
	r.saved = r.saved.with(blocks)
	r.result.Blocks += uint64(blocks.To-blocks.From) + 1
	r.result.Bytes += size
	return nil
}

// stateExport is the archive of a state that the node has begun to send.
type stateExport struct {
	*archive.Reader
	body io.ReadCloser
	// copy gets the bytes that the Reader consumes. It is start until their destination is known.
	copy  timedWriter
	start bytes.Buffer
}

// timedWriter adds up how long its writes take.
type timedWriter struct {
	to   io.Writer
	took time.Duration
}

func (w *timedWriter) Write(b []byte) (int, error) {
	began := time.Now()
	n, err := w.to.Write(b)
	w.took += time.Since(began)
	return n, err
}

func openState(ctx context.Context, n Node) (e *stateExport, err error) {
	e = &stateExport{body: archive.Stream(func(w io.Writer) error { return n.ExportState(ctx, w) })}
	e.copy.to = &e.start
	if e.Reader, err = archive.NewReader(io.TeeReader(e.body, &e.copy)); err != nil {
		return nil, errors.Join(fmt.Errorf("read the state from the node: %w", err), e.body.Close())
	}
	return e, nil
}

func (e *stateExport) close() {
	e.Close()
	_ = e.body.Close() // only read from
}

// copyTo writes the archive to w, and closes w if the archive is complete.
func (e *stateExport) copyTo(w io.WriteCloser) error {
	e.copy.to = w
	if _, err := e.start.WriteTo(&e.copy); err != nil {
		return err
	}
	if _, err := e.Count(); err != nil {
		return fmt.Errorf("the node stopped sending (see its log): %w", err)
	}
	return w.Close()
}

// saveState saves the state of an export.
func (r *run) saveState(ctx context.Context, export *stateExport) error {
	began, h := time.Now(), export.Header().To
	// The chain may have got a rotation since the run began.
	status, err := r.Node.BackupStatus(ctx)
	if err != nil {
		return err
	}
	rotations := slices.DeleteFunc(slices.Clone(status.Rotations), func(x block.Rotation) bool { return x.From > h })
	m, err := r.Node.Manifest(ctx)
	if err != nil {
		return err
	}
	m.Time = r.start
	m.Node = status.ID
	m.BlocksFrom = r.saved.downFrom(h)
	m.NodeBase = status.Blocks.From
	first, err := export.Next()
	if err != nil {
		return err
	}
	if status.Cluster != r.status.Cluster || m.signer(first) == nil {
		return fmt.Errorf("the node lacks the processor key of block %d, or that key has just been revoked", h)
	}
	file := archive.Stream(func(w io.Writer) error {
		plain, err := beginState(w, r.Recipient, newHead(r.Source, status.Genesis, rotations), m)
		if err != nil {
			return err
		}
		err = export.copyTo(plain)
		r.cost = time.Since(began) - export.copy.took // a slow store costs no CPU time
		return err
	})
	state := newStateFile(r.result.Prefix, h, r.start, status.ID)
	size, err := put(ctx, r.Store, state.name, file)
	if err = errors.Join(err, file.Close()); err != nil {
		r.cost = 0 // the next run tries again
		return err
	}
	r.cost = min(r.cost, time.Duration(size)*maxByteCost)
	r.newest = state
	r.result.State = state.name
	r.result.Bytes += size
	return nil
}

const (
	// Besides one state of each day, the keepHighest highest states stay, and one of each of keepHours hours.
	keepHighest = 12
	keepHours   = 24
)

// thin deletes the states that are no longer needed. A store may forbid deletion, so a failure is only a warning.
func (r *run) thin(ctx context.Context, states []stateFile) {
	stay := slices.Concat(states[:min(keepHighest, len(states))], firstOfEach(states, time.Hour, keepHours),
		firstOfEach(states, 24*time.Hour, r.KeepDays))
	for _, s := range states {
		if s == r.newest || slices.Contains(stay, s) {
			continue
		}
		switch err := r.Store.Delete(ctx, s.name); {
		case err == nil:
			r.result.Removed = append(r.result.Removed, s.name)
		case !errors.Is(err, fs.ErrNotExist): // another node may have deleted it first
			r.result.Warnings = append(r.result.Warnings, "old states cannot be deleted: "+errorText(err))
			return
		}
	}
}

// firstOfEach returns the first state of each of the n newest periods that have one. No clock takes part, so a clock
// that jumps costs one period and not all of them.
func firstOfEach(states []stateFile, period time.Duration, n int) []stateFile {
	states = slices.SortedFunc(slices.Values(states), func(a, b stateFile) int { return a.time.Compare(b.time) })
	states = slices.CompactFunc(states, func(a, b stateFile) bool {
		return a.time.Truncate(period).Equal(b.time.Truncate(period))
	})
	return states[max(0, len(states)-n):]
}
