// Package history keeps the timeline of a cluster for operators: leaders, members, versions, keys, pauses and
// recoveries. Each node records what it sees in a file beside its marker, which outlives restarts and an emptied data
// directory. [Merge] makes one timeline of the records of several nodes. Nothing is decided by it.
package history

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
	"github.com/baton-ha/baton/raftify/wait"
)

// The kinds of entries.
const (
	kindLeader   = "leader"
	kindTransfer = "transfer"
	kindStepDown = "step_down"
	kindMember   = "member"
	kindSilent   = "silent"
	kindReturned = "returned"
	kindStart    = "start"
	kindDeath    = "death"
	kindStop     = "stop"
	kindVersion  = "version"
	kindKey      = "key"
	kindPause    = "pause"
	kindRecovery = "recovery"
)

const (
	// maxOfKind bounds the entries of each kind, so that a leader that changes all night displaces no recovery.
	maxOfKind = 300
	// writePause is the shortest time between two writes of the file.
	writePause = time.Second
	// sameEvent is how far apart two nodes may notice that a member is silent, or back.
	sameEvent = 10 * time.Second
)

// Journal owns the entries of one node and their file, which has one JSON object a line. It is safe for concurrent use.
type Journal struct {
	disk  blockstore.FS
	path  string // "" keeps the entries in memory only
	dirty chan struct{}

	mu      sync.Mutex
	entries []api.HistoryEntry
}

// Open reads the journal of the node id in the directory dir. It skips damaged lines. With dir "" there is no file.
// After an error the journal is usable, and empty.
func Open(disk blockstore.FS, dir, id string) (*Journal, error) {
	j := &Journal{disk: disk, dirty: make(chan struct{}, 1)}
	if dir == "" {
		return j, nil
	}
	j.path = filepath.Join(dir, id+".history")
	raw, err := blockstore.ReadFile(disk, j.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return j, err
	}
	for line := range bytes.Lines(raw) {
		var e api.HistoryEntry
		if json.Unmarshal(line, &e) == nil {
			j.entries = append(j.entries, e)
		}
	}
	return j, nil
}

// Entries returns all entries in the order in which they were added.
func (j *Journal) Entries() []api.HistoryEntry {
	j.mu.Lock()
	defer j.mu.Unlock()
	return append([]api.HistoryEntry{}, j.entries...)
}

// LeadersBefore returns the leaders that were recorded before a time in Unix milliseconds, the oldest first.
func (j *Journal) LeadersBefore(ms int64) (leaders []api.LeaderSpan) {
	for _, e := range j.Entries() {
		if e.Kind == kindLeader && e.Time < ms {
			leaders = append(leaders, api.LeaderSpan{Leader: e.Member, Term: e.Term, From: e.Time, Reason: e.Reason})
		}
	}
	return leaders
}

// add adds an entry, and returns false if one with its key is there already. It does not wait for the disk.
func (j *Journal) add(e api.HistoryEntry) bool {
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
	if count >= maxOfKind {
		j.entries = slices.Delete(j.entries, oldest, oldest+1)
	}
	j.entries = append(j.entries, e)
	wait.Wake(j.dirty)
	return true
}

// lastKind returns which of some kinds the newest entry about a member has, "" if there is none.
func (j *Journal) lastKind(member string, kinds ...string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.entries) {
		if e.Member == member && slices.Contains(kinds, e.Kind) {
			return e.Kind
		}
	}
	return ""
}

// Run writes the file after changes, and a last time when ctx ends.
func (j *Journal) Run(ctx context.Context, log zerolog.Logger) {
	failed := false
	write := func() {
		err := j.write()
		if err != nil && !failed {
			log.Warn().Err(err).Msg("the history is not saved")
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
		wait.Sleep(ctx, writePause)
	}
}

func (j *Journal) write() error {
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

// Merge returns one timeline of the entries of several nodes, the oldest first. An event that several nodes have
// recorded is one entry. It has the earliest time, and the text of the member that it is about, if that has one.
func Merge(records ...[]api.HistoryEntry) []api.HistoryEntry {
	all := slices.Concat(records...)
	slices.SortStableFunc(all, func(a, b api.HistoryEntry) int { return cmp.Compare(a.Time, b.Time) })
	out := []api.HistoryEntry{}
	index := map[string]int{}
	for _, e := range all {
		key := cmp.Or(e.Key, e.Kind+" "+e.Member)
		i, known := index[key]
		if known && e.Key == "" {
			again := slices.ContainsFunc(e.SeenBy, func(id string) bool { return slices.Contains(out[i].SeenBy, id) })
			known = !again && e.Time-out[i].Time <= sameEvent.Milliseconds()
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
