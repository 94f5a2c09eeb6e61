package blockstore

import (
	"errors"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// openPebble opens the Pebble database in dir. It returns a *CorruptionError if a file is corrupt, truncated or
// missing.
func openPebble(dir string, opts *pebble.Options) (*pebble.DB, error) {
	opts = opts.Clone()
	opts.FS = emptyOptionsFS{opts.FS}
	db, err := pebble.Open(dir, opts)
	if err == nil {
		return db, nil
	}
	if pebble.IsCorruptionError(err) {
		return nil, &CorruptionError{Op: "open", Err: err}
	}
	// Pebble has no sentinel error for a table file of the wrong size, so match the message.
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, pebble.ErrDBNotPristine) ||
		strings.Contains(err.Error(), "object size mismatch") {
		// do not wrap err: callers treat ErrNotExist as a missing directory
		return nil, corrupt("open", 0, "%s", err.Error())
	}
	return nil, err
}

// emptyOptionsFS makes Pebble's OPTIONS files appear empty, so that a corrupt OPTIONS file does not prevent startup.
// Pebble only uses that file for a compatibility check and then rewrites it. Our own format version already provides
// that check.
type emptyOptionsFS struct{ vfs.FS }

func (f emptyOptionsFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), "OPTIONS-") {
		return vfs.NewMemFile(nil), nil
	}
	return f.FS.Open(name, opts...)
}

func (f emptyOptionsFS) Unwrap() vfs.FS { return f.FS }
