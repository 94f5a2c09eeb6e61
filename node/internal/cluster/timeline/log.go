// Package timeline keeps a record of cluster events for operators: leader and membership changes, upgrades, key
// rotations, pauses and recoveries. Each node records the events that it observes in a file in meta_dir, which
// survives restarts and the loss of the data directory. [Merge] combines the records of several nodes into one
// timeline. The timeline is purely informational: no decision depends on it.
package timeline

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// These are the values of adminapi.TimelineEntry.Kind.
const (
	kindLeader   = "leader"
	kindTransfer = "transfer"
	kindStepDown = "step_down"
	kindMember   = "member"
	kindSilent   = "silent"
	kindReturned = "returned"
	kindStart    = "start"
	kindCrash    = "crash"
	kindStop     = "stop"
	kindVersion  = "version"
	kindKey      = "key"
	kindPause    = "pause"
	kindRecovery = "recovery"
)

const (
	// maxEntriesPerKind limits the number of entries of each kind. The limit is per kind so that frequent events, such
	// as a night of leader changes, cannot evict rare ones, such as a recovery.
	maxEntriesPerKind = 300
	// writeInterval is the minimum interval between two writes of the timeline file.
	writeInterval = time.Second
	// dedupWindow is the window within which Merge treats entries from different nodes as the same event, such as a
	// member becoming unresponsive or returning.
	dedupWindow = 10 * time.Second
)

// Log holds one node's timeline entries, and persists them in a file with one JSON object per line. It is safe for
// concurrent use.
type Log struct {
	disk  blockstore.FS
	path  string // if empty, the entries are kept in memory only
	dirty chan struct{}

	mu      sync.Mutex
	entries []adminapi.TimelineEntry
}

// Open reads the timeline of node id from dir, skipping corrupt lines. If dir is empty, the timeline is kept in memory
// only. Even when Open returns an error, it also returns a usable, empty timeline.
func Open(disk blockstore.FS, dir, id string) (*Log, error) {
	j := &Log{disk: disk, dirty: make(chan struct{}, 1)}
	if dir == "" {
		return j, nil
	}
	j.path = filepath.Join(dir, id+".history")
	raw, err := blockstore.ReadFile(disk, j.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return j, err
	}
	for line := range bytes.Lines(raw) {
		var e adminapi.TimelineEntry
		if json.Unmarshal(line, &e) == nil {
			j.entries = append(j.entries, e)
		}
	}
	return j, nil
}

// Entries returns all entries in the order in which they were added.
func (j *Log) Entries() []adminapi.TimelineEntry {
	j.mu.Lock()
	defer j.mu.Unlock()
	return append([]adminapi.TimelineEntry{}, j.entries...)
}

// LeadersBefore returns the leaders recorded before ms, a Unix timestamp in milliseconds, oldest first.
func (j *Log) LeadersBefore(ms int64) (leaders []api.LeaderSpan) {
	for _, e := range j.Entries() {
		if e.Kind == kindLeader && e.Time < ms {
			leaders = append(leaders, api.LeaderSpan{Leader: e.Member, Term: e.Term, From: e.Time, Reason: e.Reason})
		}
	}
	return leaders
}

// add appends an entry, unless an entry with the same non-empty key already exists, and reports whether it did. It
// does not wait for the entry to be written to disk.
func (j *Log) add(e adminapi.TimelineEntry) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	oldest, count := 0, 0
	for i, x := range slices.Backward(j.entries) {
		if e.Key != "" && x.Key == e.Key {
			return false
		}
		if x.Kind == e.Kind {
			oldest = i
			count++
		}
	}
	if count >= maxEntriesPerKind {
		j.entries = slices.Delete(j.entries, oldest, oldest+1)
	}
	j.entries = append(j.entries, e)
	wait.Wake(j.dirty)
	return true
}

// lastKind returns the kind of the latest entry about member, considering only the given kinds. It returns "" if the
// timeline contains none.
func (j *Log) lastKind(member string, kinds ...string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.entries) {
		if e.Member == member && slices.Contains(kinds, e.Kind) {
			return e.Kind
		}
	}
	return ""
}

// Run writes the timeline to disk whenever it changes. When ctx is canceled, it writes any unsaved changes and returns.
func (j *Log) Run(ctx context.Context, log zerolog.Logger) {
	failed := false
	write := func() {
		err := j.write()
		if err != nil && !failed {
			log.Warn().Err(err).Msg("failed to save the cluster history")
		}
		failed = err != nil
	}
	for {
		select {
		case <-j.dirty:
			write()
		case <-ctx.Done():
			if len(j.dirty) > 0 || failed {
				write()
			}
			return
		}
		wait.Sleep(ctx, writeInterval)
	}
}

func (j *Log) write() error {
	if j.path == "" {
		return nil
	}
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	for _, e := range j.Entries() {
		if err := enc.Encode(e); err != nil {
			return err
		}
	}
	return blockstore.ReplaceFile(j.disk, j.path, text.String())
}

// Merge combines the entries of several nodes into one timeline, oldest first. An event that several nodes have
// recorded becomes a single entry with the earliest timestamp. If the member that the event is about recorded it too,
// that member's text is used.
func Merge(records ...[]adminapi.TimelineEntry) []adminapi.TimelineEntry {
	all := slices.Concat(records...)
	slices.SortStableFunc(all, func(a, b adminapi.TimelineEntry) int { return cmp.Compare(a.Time, b.Time) })
	out := []adminapi.TimelineEntry{}
	index := map[string]int{}
	for _, e := range all {
		key := cmp.Or(e.Key, e.Kind+" "+e.Member)
		i, known := index[key]
		if known && e.Key == "" {
			again := slices.ContainsFunc(e.SeenBy, func(id string) bool { return slices.Contains(out[i].SeenBy, id) })
			known = !again && e.Time-out[i].Time <= dedupWindow.Milliseconds()
		}
		if !known {
			index[key] = len(out)
			out = append(out, e)
			continue
		}
		if slices.Contains(e.SeenBy, e.Member) {
			out[i].Text = e.Text
		}
		out[i].SeenBy = slices.Compact(slices.Sorted(slices.Values(slices.Concat(out[i].SeenBy, e.SeenBy))))
	}
	return out
}
