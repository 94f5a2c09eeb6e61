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

// ErrFilesLost is returned by [Store.Check] if another process has deleted or replaced files of an open store. The
// store keeps working through its open file descriptors, but the data in those files is lost when it closes.
var ErrFilesLost = errors.New("data files were deleted or replaced while the node was running")

// Check detects problems that ordinary reads and writes may never report. It returns:
//
//   - [ErrFilesLost] if files were deleted or replaced;
//   - a [*CorruptionError] once any read has encountered a corrupt table file. Repairing the data does not remove that
//     file, and compactions that include it keep failing;
//   - another error while Pebble's background work is failing.
//
// Check blocks if the disk hangs.
func (s *Store) Check() (err error) {
	defer recoverAsError(&err, OpCheckFiles) // Pebble panics if the store is closed while we wait for the disk
	return cmp.Or(s.checkFiles(), s.background.check(s.opts.FS))
}

// checkFiles returns [ErrFilesLost] if a required file is missing, or if the journal on disk is no longer the file that
// the store opened.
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
	needed := s.neededFiles() // Pebble itself may have deleted obsolete files in the meantime
	maps.DeleteFunc(missing, func(name string, _ bool) bool { return !needed[name] })
	if len(missing) > 0 {
		return fmt.Errorf("%w: %.100s", ErrFilesLost, strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
	}
	return nil
}

// manifestMarker is the name prefix of the marker file that points to Pebble's current manifest.
const manifestMarker = "marker.manifest"

// neededFiles returns the names of the files that are required to reopen the store.
func (s *Store) neededFiles() map[string]bool {
	names := map[string]bool{journalName: true, formatName: true, manifestMarker: true}
	levels, _ := s.db.SSTables() // cannot fail when called without options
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
