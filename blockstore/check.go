package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// ErrFilesLost is returned by [Store.Check] when another program has deleted or replaced files of an open store. The
// store goes on with the files that it has open, and loses their content when it is closed.
var ErrFilesLost = errors.New("files of the running node were deleted or replaced")

// Check looks for trouble that no read or write has to report. It returns
//
//   - [ErrFilesLost];
//   - a [*CorruptionError], from the first read of a damaged table file on. A repair does not remove such a file, and
//     compactions cannot pass it;
//   - another error while background work fails.
//
// Check blocks while the disk does.
func (s *Store) Check() (err error) {
	defer recoverTo(&err, OpCheckFiles) // the store may be closed while the disk blocks
	return cmp.Or(s.checkFiles(), s.background.check(s.opts.FS))
}

// checkFiles returns ErrFilesLost if a file is missing, or the journal is another file than the open one.
func (s *Store) checkFiles() error {
	missing := s.neededFiles()
	names, err := s.opts.FS.List(s.opts.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, name := range names {
		if strings.HasPrefix(name, manifestMarker) {
			name = manifestMarker
		}
		delete(missing, name)
	}
	now, err := os.Stat(filepath.Join(s.opts.Dir, journalName))
	if s.journalInfo != nil && err == nil && !os.SameFile(now, s.journalInfo) {
		missing[journalName] = true
	}
	needed := s.neededFiles() // Pebble may have removed some meanwhile
	maps.DeleteFunc(missing, func(name string, _ bool) bool { return !needed[name] })
	if len(missing) > 0 {
		return fmt.Errorf("%w: %.100s", ErrFilesLost, strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
	}
	return nil
}

// manifestMarker begins the name of the file that points to Pebble's manifest.
const manifestMarker = "marker.manifest"

// neededFiles returns the names of the files without which the store would not open again.
func (s *Store) neededFiles() map[string]bool {
	names := map[string]bool{journalName: true, formatName: true, manifestMarker: true}
	levels, _ := s.db.SSTables() // fails only with options
	for _, table := range slices.Concat(levels...) {
		names[tableName(table)] = true
	}
	s.background.mu.Lock()
	defer s.background.mu.Unlock()
	names[s.background.log] = true
	names[s.background.manifest] = true
	return names
}

func tableName(table pebble.SSTableInfo) string { return table.BackingSSTNum.String() + ".sst" }
