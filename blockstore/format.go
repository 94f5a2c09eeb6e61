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
// and replication layers. See .github/CONTRIBUTING.md#changing-a-wire-or-disk-format before you change it.
const formatVersion = 9

// formatName is the name of the file that contains the directory's format version. [Open] reads it before touching
// anything else, so that an older binary never modifies a newer directory.
const formatName = "format"

// HasOldFormat reports whether the format file of dir shows that [Convert] has work to do. A node may be using dir.
func HasOldFormat(dir string) bool {
	_, err := checkFormatFile(Disk(), dir, checkFormatVersion)
	return errors.Is(err, ErrOldFormat)
}

// checkFormatFile reports whether dir has a format file, and returns the error of check for the format in that file.
func checkFormatFile(fs vfs.FS, dir string, check func(format uint64) error) (found bool, err error) {
	text, err := ReadFile(fs, fs.PathJoin(dir, formatName))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read format: %w", err)
	}
	format, err := strconv.ParseUint(strings.TrimSuffix(string(text), "\n"), 10, 32)
	if err != nil || string(text) != fmt.Sprintln(format) {
		return true, corrupt("read format", 0, "file %s contains %.20q, want a number such as %d", formatName, text,
			formatVersion)
	}
	return true, check(format)
}

func writeFormatFile(fs vfs.FS, dir string, format uint64) error {
	if err := ReplaceFile(fs, fs.PathJoin(dir, formatName), fmt.Sprintln(format)); err != nil {
		return fmt.Errorf("write format: %w", err)
	}
	return nil
}

// readStoredFormat returns the format version inside the database, which also protects a directory that has lost its
// format file.
func readStoredFormat(db pebble.Reader) (uint64, error) {
	format, err := read(db, "load format", []byte(metaFormat), decodeUint64)
	if errors.Is(err, ErrNotFound) {
		return 0, corrupt("load format", 0, "not a block store: %w", err)
	}
	return format, err
}

// checkFormat returns an error unless the database has the current format.
func checkFormat(db pebble.Reader) error {
	format, err := readStoredFormat(db)
	if err != nil {
		return err
	}
	return checkFormatVersion(format)
}

// checkFormatVersion returns [ErrOldFormat] or [ErrFormat] unless format is the current format.
func checkFormatVersion(format uint64) error {
	if err := checkConvertible(format); err != nil || format == formatVersion {
		return err
	}
	problem := fmt.Sprintf("it has format %d, but this binary uses format %d", format, formatVersion)
	if format > convertingOffset {
		problem = "its conversion has not finished"
	}
	return fmt.Errorf("%w: %s: run `block convert --data-dir DIR --genesis FILE`, which cannot be undone",
		ErrOldFormat, problem)
}
