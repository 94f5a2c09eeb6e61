package blockstore

import (
	"errors"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// openPebble opens the database of a directory. It returns a *CorruptionError if a file is damaged, cut or missing.
func openPebble(dir string, opts *pebble.Options) (*pebble.DB, error) {
	opts = opts.Clone()
	opts.FS = withoutOptions{opts.FS}
	db, err := pebble.Open(dir, opts)
	if err == nil {
		return db, nil
	}
	if pebble.IsCorruptionError(err) {
		return nil, &CorruptionError{Op: "open", Err: err}
	}
	// Pebble has no sentinel for a table file of the wrong size.
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, pebble.ErrDBNotPristine) ||
		strings.Contains(err.Error(), "object size mismatch") {
		return nil, corrupt("open", 0, "%s", err.Error()) // not wrapped: callers take ErrNotExist for no directory
	}
	return nil, err
}

// withoutOptions shows Pebble's OPTIONS files as empty, so that a damaged one does not prevent a start. Pebble only
// compares that file with the present options, and writes it again. The format of the directory has that task here.
type withoutOptions struct{ vfs.FS }

func (f withoutOptions) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), "OPTIONS-") {
		return vfs.NewMemFile(nil), nil
	}
	return f.FS.Open(name, opts...)
}

func (f withoutOptions) Unwrap() vfs.FS { return f.FS }
