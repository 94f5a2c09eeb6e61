package blockstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// backgroundPause is the time after which Pebble may repeat background work that has failed.
const backgroundPause = 30 * time.Second

// background watches the work that Pebble does by itself. Pebble repeats a failed compaction, or a failed read of the
// statistics of a table, at once and for ever. background records the error for [Store.Check], and adds a pause. For
// that it is Pebble's scheduler, and lets one compaction run at a time.
type background struct {
	db    pebble.DBForCompaction
	open  context.Context // ends at Unregister
	close context.CancelFunc
	// scheduling is held while next starts a compaction, which must not happen after Unregister.
	scheduling sync.Mutex

	mu            sync.Mutex
	running       bool  // a compaction runs, or the pause after a failed one
	refused       bool  // another compaction waits for its turn
	compactionErr error // the error of a compaction, until Done has handled it
	failure       error // the newest error of any background work
	failedAt      time.Time
	damaged       map[string]bool // paths of table files
	// log and manifest are the names of the files that Pebble writes to.
	log      string
	manifest string
}

// watchBackground connects a new background to the options of a database.
func watchBackground(opts *pebble.Options) *background {
	b := &background{damaged: map[string]bool{}}
	b.open, b.close = context.WithCancel(context.Background())
	opts.Experimental.CompactionScheduler = b
	on := opts.EventListener
	on.BackgroundError = b.onError
	on.CompactionEnd = func(i pebble.CompactionInfo) {
		b.locked(func() { b.compactionErr = cmp.Or(i.Err, b.compactionErr) })
	}
	on.DataCorruption = func(i pebble.DataCorruptionInfo) {
		b.locked(func() { b.damaged[i.Path] = true })
	}
	on.WALCreated = func(i pebble.WALCreateInfo) {
		b.locked(func() { b.log = filepath.Base(i.Path) })
	}
	on.ManifestCreated = func(i pebble.ManifestCreateInfo) {
		b.locked(func() { b.manifest = filepath.Base(i.Path) })
	}
	return b
}

func (b *background) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

// onError records a failed read and pauses; failStopFS reports failed writes. Pebble holds its lock while it reports a
// failed compaction, so the pause for a compaction is left to Done.
func (b *background) onError(err error) {
	b.mu.Lock()
	b.failure = err
	b.failedAt = time.Now() //nolint:forbidigo // for operators
	compaction := errors.Is(err, b.compactionErr)
	b.mu.Unlock()
	if !compaction {
		b.pause()
	}
}

func (b *background) pause() {
	select {
	case <-time.After(backgroundPause):
	case <-b.open.Done():
	}
}

// check returns an error while a damaged table file exists, or background work fails.
func (b *background) check(fs FS) error {
	b.mu.Lock()
	paths := slices.Sorted(maps.Keys(b.damaged))
	failure := b.failure
	since := time.Since(b.failedAt)
	b.mu.Unlock()
	for _, path := range paths {
		if _, err := fs.Stat(path); !errors.Is(err, os.ErrNotExist) { // pruning or a snapshot may drop a whole file
			return corrupt(OpCheckFiles, 0, "the table file %s is damaged", filepath.Base(path))
		}
	}
	if failure != nil && since < 2*backgroundPause {
		return fmt.Errorf("the store cannot compact its files: %w", failure)
	}
	return nil
}

// Register implements [pebble.CompactionScheduler].
func (b *background) Register(_ int, db pebble.DBForCompaction) { b.db = db }

// Unregister implements [pebble.CompactionScheduler].
func (b *background) Unregister() {
	b.scheduling.Lock()
	defer b.scheduling.Unlock()
	b.close()
}

// TrySchedule implements [pebble.CompactionScheduler].
func (b *background) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refused = b.running || b.open.Err() != nil
	if b.refused {
		return false, nil
	}
	b.running = true
	return true, b
}

// Done implements [pebble.CompactionGrantHandle]. It starts the compaction that waits. After a failed compaction it
// pauses first.
func (b *background) Done() {
	b.mu.Lock()
	err := b.compactionErr
	b.compactionErr = nil
	b.mu.Unlock()
	if err == nil || errors.Is(err, pebble.ErrCancelledCompaction) {
		b.next()
		return
	}
	// Pebble wakes its waiters, such as Open, only after Done has returned. So the pause needs its own goroutine.
	go func() {
		b.pause()
		b.next()
	}()
}

// next offers the free turn to Pebble. If Pebble has no compaction for it, the next TrySchedule gets the turn.
func (b *background) next() {
	b.scheduling.Lock()
	defer b.scheduling.Unlock()
	for b.open.Err() == nil && !b.db.Schedule(b) {
		// TrySchedule may have refused a compaction since Schedule found none. Then the turn is offered again.
		b.mu.Lock()
		again := b.refused
		b.running = again
		b.refused = false
		b.mu.Unlock()
		if !again {
			return
		}
	}
}

// The other methods of these two interfaces have nothing to do.
func (*background) UpdateGetAllowedWithoutPermission()                {}
func (*background) Started()                                          {}
func (*background) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*background) CumulativeStats(pebble.CompactionGrantHandleStats) {}
