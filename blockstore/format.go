package blockstore

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// formatVersion is the version of the data directory format that this binary writes. It covers everything in the
// directory: the keys and records in keys.go, Pebble's file format, the journal, and the hard state of the election
// and replication layers. See migrate.go for how to change it.
const formatVersion = 7

// firstFormat is the format of the first release. No binary can migrate an older directory.
const firstFormat = 7

// formatName is the name of the file that contains the directory's format version, such as "7", or "7>8" during a
// migration. [Open] reads it before touching anything else, so that an older binary never modifies a newer directory.
// A directory without this file has firstFormat.
const formatName = "format"

// dirFormat is the parsed content of the format file. from is the directory's current format version and to is the
// version that it is being migrated to. They are equal unless a migration is in progress.
type dirFormat struct{ from, to uint64 }

func (f dirFormat) String() string {
	if f.from == f.to {
		return strconv.FormatUint(f.from, 10)
	}
	return fmt.Sprintf("%d>%d", f.from, f.to)
}

func parseFormat(text string) (f dirFormat, ok bool) {
	from, to, migrating := strings.Cut(strings.TrimSuffix(text, "\n"), ">")
	if !migrating {
		to = from
	}
	var errs [2]error
	f.from, errs[0] = strconv.ParseUint(from, 10, 32)
	f.to, errs[1] = strconv.ParseUint(to, 10, 32)
	return f, errors.Join(errs[:]...) == nil && text == f.String()+"\n"
}

// readFormat reads the format version of dir. If the format file does not exist, it returns firstFormat, and found
// is false.
func readFormat(fs vfs.FS, dir string) (f dirFormat, found bool, err error) {
	text, err := ReadFile(fs, fs.PathJoin(dir, formatName))
	if errors.Is(err, os.ErrNotExist) {
		return dirFormat{firstFormat, firstFormat}, false, nil
	}
	if err != nil {
		return f, false, fmt.Errorf("read format: %w", err)
	}
	f, ok := parseFormat(string(text))
	if !ok {
		return f, true, corrupt("read format", 0, "file %s contains %.20q, want a number such as %d", formatName, text,
			formatVersion)
	}
	return f, true, nil
}

// prepareFormat updates the format file of a locked directory before this binary writes any data. A new directory gets
// the latest format version, and a directory in an older format is marked as being migrated.
func prepareFormat(fs vfs.FS, dir string, known formatSupport) error {
	have, found, err := readFormat(fs, dir)
	if err != nil {
		return err
	}
	if err := known.check(have); err != nil { // check again: the format may have changed before we acquired the lock
		return err
	}
	want := dirFormat{have.from, known.latest}
	if !found {
		db, err := pebble.Peek(dir, fs)
		if err != nil {
			return fmt.Errorf("look for a database: %w", err)
		}
		if !db.Exists {
			want.from = known.latest
		}
	}
	if found && have == want {
		return nil
	}
	return writeFormat(fs, dir, want)
}

func writeFormat(fs vfs.FS, dir string, f dirFormat) error {
	if err := ReplaceFile(fs, fs.PathJoin(dir, formatName), f.String()+"\n"); err != nil {
		return fmt.Errorf("write format: %w", err)
	}
	return nil
}

// formatSupport describes the directory formats that a binary supports: the latest format, and the older formats that
// it can migrate.
type formatSupport struct {
	latest uint64
	// steps maps each older format version to the migration that upgrades it to the next version.
	steps map[uint64]migration
	// writeChunkBytes is the batch size, in bytes, at which a migration commits its progress.
	writeChunkBytes int
}

func (s formatSupport) oldest() uint64 {
	oldest := s.latest
	for oldest > 0 && s.steps[oldest-1].change != nil {
		oldest--
	}
	return oldest
}

// check returns an error if format f is too new or too old for this binary, which must then leave the directory
// untouched.
func (s formatSupport) check(f dirFormat) error {
	known := strconv.FormatUint(s.oldest(), 10)
	if s.oldest() < s.latest {
		known += fmt.Sprintf(" to %d", s.latest)
	}
	switch {
	case f.to > s.latest:
		return fmt.Errorf("data directory has format %s, but this binary supports %s: install a newer binary",
			f, known)
	case f.from < min(s.oldest(), firstFormat):
		return fmt.Errorf("data directory has format %s, which predates release 0.1 and cannot be migrated: "+
			"keep using the binary that wrote it, or start a new chain", f)
	case f.from < s.oldest():
		return fmt.Errorf(
			"data directory has format %s, but this binary supports %s: run an intermediate release first",
			f, known)
	}
	return nil
}

// checkReadable returns an error unless the directory can be read without being migrated first.
func (s formatSupport) checkReadable(fs vfs.FS, dir string) error {
	have, _, err := readFormat(fs, dir)
	if err != nil {
		return err
	}
	if err := s.check(have); err != nil {
		return err
	}
	if have != (dirFormat{s.latest, s.latest}) {
		return fmt.Errorf(
			"data directory has format %s, but this binary reads format %d: start the node once with this binary to "+
				"migrate the directory", have, s.latest)
	}
	return nil
}
