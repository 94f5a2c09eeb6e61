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

// backgroundPause is how long Pebble must wait before it retries failed background work.
const backgroundPause = 30 * time.Second

// backgroundMonitor monitors Pebble's background work. Left alone, Pebble retries a failed compaction, or a failed read
// of table statistics, immediately and forever. The monitor records the error for [Store.Check] and delays the retry.
// To be able to delay compactions it acts as Pebble's compaction scheduler, and runs one compaction at a time.
type backgroundMonitor struct {
	db    pebble.DBForCompaction
	open  context.Context // canceled by [backgroundMonitor.Unregister]
	close context.CancelFunc
	// scheduling is held while [backgroundMonitor.scheduleNext] starts a compaction, so that no compaction starts after
	// [backgroundMonitor.Unregister] returns.
	scheduling sync.Mutex

	mu            sync.Mutex
	running       bool  // a compaction is running, or we are pausing after a failure
	refused       bool  // another compaction was refused and is waiting to run
	compactionErr error // set by a failed compaction, cleared by [backgroundMonitor.Done]
	failure       error // the latest error from any background work
	failedAt      time.Time
	corrupted     map[string]bool // paths of corrupt table files
	// log and manifest are the file names of Pebble's current WAL and manifest.
	log      string
	manifest string
	// deletions lists the pruned state nodes whose deletions are in a memtable, for which Pebble keeps no statistics.
	// The first flushable entries belong to earlier memtables than the current one.
	deletions []nodeSpan
	flushable int
}

// newBackgroundMonitor creates a background monitor and installs it in opts as compaction scheduler and event listener.
func newBackgroundMonitor(opts *pebble.Options) *backgroundMonitor {
	b := &backgroundMonitor{corrupted: map[string]bool{}}
	b.open, b.close = context.WithCancel(context.Background())
	opts.Experimental.CompactionScheduler = b
	on := opts.EventListener
	on.BackgroundError = b.onError
	on.CompactionEnd = func(i pebble.CompactionInfo) {
		b.withLock(func() { b.compactionErr = cmp.Or(i.Err, b.compactionErr) })
	}
	on.DataCorruption = func(i pebble.DataCorruptionInfo) {
		b.withLock(func() { b.corrupted[i.Path] = true })
	}
	on.WALCreated = func(i pebble.WALCreateInfo) {
		b.withLock(func() { b.log, b.flushable = filepath.Base(i.Path), len(b.deletions) }) // one WAL per memtable
	}
	on.FlushBegin = func(pebble.FlushInfo) {
		b.withLock(func() { b.deletions, b.flushable = b.deletions[b.flushable:], 0 })
	}
	on.ManifestCreated = func(i pebble.ManifestCreateInfo) {
		b.withLock(func() { b.manifest = filepath.Base(i.Path) })
	}
	return b
}

func (b *backgroundMonitor) withLock(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *backgroundMonitor) recordDeletions(span nodeSpan) {
	b.withLock(func() { b.deletions = append(b.deletions, span) })
}

func (b *backgroundMonitor) unflushedDeletions() (spans []nodeSpan) {
	b.withLock(func() { spans = slices.Clone(b.deletions) })
	return spans
}

// onError records a background read error ([failStopFS] handles write errors) and sleeps to delay Pebble's retry.
// Pebble holds its lock while it reports a failed compaction, so in that case [backgroundMonitor.Done] sleeps instead.
func (b *backgroundMonitor) onError(err error) {
	if errors.Is(err, ErrNoRoom) {
		return // [compactionGuardFS] has postponed a compaction, and nothing is wrong with the store
	}
	b.mu.Lock()
	b.failure = err
	b.failedAt = time.Now() //nolint:forbidigo // for operators
	compaction := errors.Is(err, b.compactionErr)
	b.mu.Unlock()
	if !compaction {
		b.pause()
	}
}

func (b *backgroundMonitor) pause() {
	select {
	case <-time.After(backgroundPause):
	case <-b.open.Done():
	}
}

// check returns an error if a table file that was found to be corrupt still exists, or if background work has failed
// recently.
func (b *backgroundMonitor) check(fs FS) error {
	b.mu.Lock()
	paths := slices.Sorted(maps.Keys(b.corrupted))
	failure := b.failure
	since := time.Since(b.failedAt)
	b.mu.Unlock()
	for _, path := range paths {
		// pruning or a snapshot install may have deleted the corrupt file
		if _, err := fs.Stat(path); !errors.Is(err, os.ErrNotExist) {
			return corrupt(OpCheckFiles, 0, "table file %s is corrupt", filepath.Base(path))
		}
	}
	if failure != nil && since < 2*backgroundPause {
		return fmt.Errorf("store cannot compact its files: %w", failure)
	}
	return nil
}

// IsTableCorrupt reports whether err was caused by a corrupt table file. [Store.Check] then reports that file.
func IsTableCorrupt(err error) bool { return pebble.IsCorruptionError(err) }

// Register implements [pebble.CompactionScheduler].
func (b *backgroundMonitor) Register(_ int, db pebble.DBForCompaction) { b.db = db }

// Unregister implements [pebble.CompactionScheduler].
func (b *backgroundMonitor) Unregister() {
	b.scheduling.Lock()
	defer b.scheduling.Unlock()
	b.close()
}

// TrySchedule implements [pebble.CompactionScheduler].
func (b *backgroundMonitor) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refused = b.running || b.open.Err() != nil
	if b.refused {
		return false, nil
	}
	b.running = true
	return true, b
}

// Done implements [pebble.CompactionGrantHandle]. It starts the next waiting compaction, after a pause if the previous
// compaction failed.
func (b *backgroundMonitor) Done() {
	b.mu.Lock()
	err := b.compactionErr
	b.compactionErr = nil
	b.mu.Unlock()
	if err == nil || errors.Is(err, pebble.ErrCancelledCompaction) {
		b.scheduleNext()
		return
	}
	// Pebble wakes its waiters, such as Open, only after Done returns, so pause in a separate goroutine.
	go func() {
		b.pause()
		b.scheduleNext()
	}()
}

// scheduleNext offers the free compaction slot to Pebble. If no compaction is waiting, it releases the slot for the
// next [backgroundMonitor.TrySchedule] call.
func (b *backgroundMonitor) scheduleNext() {
	b.scheduling.Lock()
	defer b.scheduling.Unlock()
	for b.open.Err() == nil && !b.db.Schedule(b) {
		// [backgroundMonitor.TrySchedule] may have refused a compaction after Schedule found nothing to run. If so,
		// keep the slot and offer it again.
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

// The remaining methods of [pebble.CompactionScheduler] and [pebble.CompactionGrantHandle] are no-ops.
func (*backgroundMonitor) UpdateGetAllowedWithoutPermission()                {}
func (*backgroundMonitor) Started()                                          {}
func (*backgroundMonitor) MeasureCPU(pebble.CompactionGoroutineKind)         {}
func (*backgroundMonitor) CumulativeStats(pebble.CompactionGrantHandleStats) {}
