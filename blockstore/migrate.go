package blockstore

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/rs/zerolog"
)

// How to change the format of the data directory:
//
//  1. Prefer self-describing records and read both the old and the new layout, so that no migration is needed. Entries
//     in the application state are part of the chain and are never migrated.
//  2. Otherwise, increment [formatVersion] and add a migration from the old version to [knownFormats]. Crash recovery
//     (recovery.go) runs before the migration, so the records that it reads must be readable in both formats.
//  3. Run `make fixture`, which adds a directory in the new format to node/apptest/testdata. Never delete an old
//     fixture: the tests open all of them.
//
// A migration rewrites a range of keys in batches of bounded size. Each batch also records the progress, so the
// migration resumes after a crash. The `format` file is updated before the first write, which locks out older
// binaries. A migration cannot be rolled back.

// migration upgrades a data directory from one format version to the next.
type migration struct {
	// from and to delimit the half-open key range [from, to) to migrate.
	from, to []byte
	// change writes the migrated form of one entry to b, and deletes the old entry if its key changes. Within the
	// migrated range it must not write a key greater than key, because that entry would be migrated a second time.
	change func(b writeBatch, key, value []byte) error
}

// knownFormats returns the directory formats that this binary supports.
func knownFormats() formatSupport {
	return formatSupport{latest: formatVersion, writeChunkBytes: 1 << 20}
}

// migrationReportInterval is the minimum interval between progress reports during a migration.
const migrationReportInterval = 2 * time.Second

// migrator migrates one directory.
type migrator struct {
	db    *pebble.DB
	known formatSupport
	log   zerolog.Logger
	// status, if not nil, receives human-readable progress messages.
	status func(string)

	begun, reported time.Time
}

// run migrates the directory to the latest format, one version at a time. Each batch is synced before the next is
// written.
func (m *migrator) run() error {
	for {
		format, err := read(m.db, "load format", []byte(metaFormat), decodeUint64)
		if err != nil || format == m.known.latest {
			return err
		}
		m.begun, m.reported = now(), now()
		m.log.Warn().Uint64("from", format).Uint64("to",
			format+1).Msg("store: migrating the data directory; older binaries will no longer be able to open it")
		if err := m.step(format); err != nil {
			return fmt.Errorf("migrate from format %d: %w", format, err)
		}
		m.log.Info().Uint64("format", format+1).Dur("took",
			now().Sub(m.begun)).Msg("store: finished migrating the data directory")
	}
}

func now() time.Time { return time.Now() } //nolint:forbidigo // for the progress of a migration only

func (m *migrator) step(format uint64) (err error) {
	s := m.known.steps[format]
	cursor, _, err := readOptional(m.db, "load migration", metaMigration,
		func(b []byte) ([]byte, error) { return b, nil })
	if err != nil {
		return err
	}
	if cursor == nil {
		cursor = s.from
	}
	it, err := newIter(m.db, &pebble.IterOptions{LowerBound: cursor, UpperBound: s.to})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	b := m.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	for valid := it.First(); valid; valid = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		key := bytes.Clone(it.Key())
		if err := s.change(b, key, bytes.Clone(value)); err != nil {
			return fmt.Errorf("entry %x: %w", key, err)
		}
		if b.Len() < m.known.writeChunkBytes {
			continue
		}
		next := append(key, 0) // the smallest key above this one
		if err := errors.Join(b.Set([]byte(metaMigration), next, nil), b.Commit(pebble.Sync)); err != nil {
			return err
		}
		b.Reset()
		m.logProgress(s, next)
	}
	if err := it.Error(); err != nil {
		return err
	}
	return errors.Join(b.Set([]byte(metaFormat), encodeUint64(format+1), nil), b.Delete([]byte(metaMigration), nil),
		b.Commit(pebble.Sync))
}

// logProgress logs the migration's progress, at most once per [migrationReportInterval].
func (m *migrator) logProgress(s migration, cursor []byte) {
	if now().Sub(m.reported) < migrationReportInterval {
		return
	}
	m.reported = now()
	left, err1 := m.db.EstimateDiskUsage(cursor, s.to)
	done, err2 := m.db.EstimateDiskUsage(s.from, cursor)
	if errors.Join(err1, err2) != nil || done == 0 {
		return
	}
	took := m.reported.Sub(m.begun)
	remaining := time.Duration(float64(took) / float64(done) * float64(left)).Round(time.Second)
	m.log.Info().Uint64("done", done).Uint64("total", done+left).Dur("remaining",
		remaining).Msg("store: migrating the data directory")
	if m.status != nil {
		m.status(fmt.Sprintf("migrating the data directory: %d %%, %v left", 100*done/(done+left), remaining))
	}
}
