package blockstore

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

// memTableBytes bounds the log that Open replays. Pebble writes a batch of more than half of it on a slower path.
const memTableBytes = 32 << 20

// newCache returns a block cache that holds so many bytes. Pebble subtracts its memory tables from the cache: the one
// that it fills, and one that it flushes or keeps for reuse.
func newCache(bytes int64, memTable uint64) *pebble.Cache {
	return pebble.NewCache(bytes + 2*int64(memTable))
}

// pebbleOptions returns the options for a directory. Errors for which Pebble would end the process go to fatal.
func pebbleOptions(fs vfs.FS, cache *pebble.Cache, log zerolog.Logger, fatal func(error)) *pebble.Options {
	opts := &pebble.Options{
		FS:    fs,
		Cache: cache,
		// The version is fixed, so that a newer Pebble does not change the format by itself. From this version on
		// Pebble distinguishes a torn end of its log from damage in the part that was synced.
		FormatMajorVersion:          pebble.FormatWALSyncChunks,
		MemTableSize:                memTableBytes,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       4,
		L0StopWritesThreshold:       1000, // a stalled commit would look like a stuck disk
		Logger:                      pebbleLogger{log: log, fatal: fatal},
		// The default for corruption ends the process. Nothing else needs an event: the reader gets an error.
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	last := len(opts.Levels) - 1
	for i := range last {
		// a look-up visits every level and finds the key in at most one
		opts.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	opts.Levels[last].FilterPolicy = pebble.NoFilterPolicy // Get does not use the filters of the last level
	return opts
}

// pebbleLogger forwards Pebble's log lines. Its Fatalf returns, because the owner of the store decides when the process
// ends.
type pebbleLogger struct {
	log   zerolog.Logger
	fatal func(error)
}

func (l pebbleLogger) Infof(format string, args ...any) {
	l.log.Debug().Msgf("pebble: "+format, args...)
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.log.Error().Msgf("pebble: "+format, args...)
}

func (l pebbleLogger) Fatalf(format string, args ...any) { l.fatal(fmt.Errorf(format, args...)) }

// database is the part of Pebble that reads use.
type database interface {
	Get(key []byte) ([]byte, io.Closer, error)
}

// readError maps an error of Pebble to an error of this package.
func readError(op string, err error) error {
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		return fmt.Errorf("%s: %w", op, ErrNotFound)
	// a checksum mismatch, or a sector that the disk cannot read
	case pebble.IsCorruptionError(err), errors.Is(err, syscall.EIO):
		return &CorruptionError{Op: op, Err: err}
	}
	return fmt.Errorf("%s: %w", op, err)
}

// get returns a copy of a value. It returns ErrNotFound if there is none, and a *CorruptionError if the value cannot be
// read.
func get(db database, op string, key []byte) ([]byte, error) {
	v, closer, err := db.Get(key)
	if err != nil {
		return nil, readError(op, err)
	}
	out := append(make([]byte, 0, len(v)), v...)
	if err := closer.Close(); err != nil {
		return nil, fmt.Errorf("%s: %w", op, err)
	}
	return out, nil
}

// read returns a decoded record.
func read[T any](db database, op string, key []byte, decode func([]byte) (T, error)) (T, error) {
	var zero T
	rec, err := get(db, op, key)
	if err != nil {
		return zero, err
	}
	v, err := decode(rec)
	if err != nil {
		return zero, &CorruptionError{Op: op, Err: err}
	}
	return v, nil
}
