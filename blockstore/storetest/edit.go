package storetest

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Edit opens the Pebble database of a closed store and passes it to edit, so that a test can simulate corruption. The
// key layout is described in the blockstore package documentation.
func Edit(tb testing.TB, fs vfs.FS, dir string, edit func(db *pebble.DB) error) {
	tb.Helper()
	db, err := pebble.Open(dir, &pebble.Options{
		FS: fs, FormatMajorVersion: pebble.FormatWALSyncChunks,
		Logger: quietLogger{},
	})
	if err == nil {
		err = errors.Join(edit(db), db.Close())
	}
	if err != nil {
		tb.Fatal(err)
	}
}

// Compact compacts a closed store completely, so that its files contain no deleted values.
func Compact(tb testing.TB, fs vfs.FS, dir string) {
	tb.Helper()
	Edit(tb, fs, dir, func(db *pebble.DB) error { return db.Compact(tb.Context(), nil, []byte{0xff}, false) })
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)  {}
func (quietLogger) Errorf(string, ...any) {}
func (quietLogger) Fatalf(string, ...any) {}
