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

// formatVersion is the format of the data directories that this program writes. It covers everything in them: the keys
// and records of keys.go, the version of Pebble's files, the journal and the hard state of both layers. To change it,
// see migrate.go.
const formatVersion = 4

// formatName is the file with the format of a directory. [Open] reads it before it touches anything else, so that an
// older program leaves the directory as it is. The content is the number, or "4>5" while a migration runs. Directories
// without the file have format 4.
const formatName = "format"

// dirFormat is the content of the file: the format of the directory, and the one that it is being migrated to,
// otherwise the same.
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

// readFormat returns the format of a directory that has data. found is false if there is no file.
func readFormat(fs vfs.FS, dir string) (f dirFormat, found bool, err error) {
	text, err := ReadFile(fs, fs.PathJoin(dir, formatName))
	if errors.Is(err, os.ErrNotExist) {
		return dirFormat{4, 4}, false, nil
	}
	if err != nil {
		return f, false, fmt.Errorf("read format: %w", err)
	}
	f, ok := parseFormat(string(text))
	if !ok {
		return f, true, corrupt("read format", 0, "the file %s has %.20q, not a number such as %d", formatName, text,
			formatVersion)
	}
	return f, true, nil
}

// prepareFormat records that this program may write to a locked directory: a new one gets the newest format, an older
// one the note that its migration begins.
func prepareFormat(fs vfs.FS, dir string, known formats) error {
	have, found, err := readFormat(fs, dir)
	if err != nil {
		return err
	}
	if err := known.check(have); err != nil { // it may have changed before the directory was locked
		return err
	}
	want := dirFormat{have.from, known.newest}
	if !found {
		db, err := pebble.Peek(dir, fs)
		if err != nil {
			return fmt.Errorf("look for a database: %w", err)
		}
		if !db.Exists {
			want.from = known.newest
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

// formats are the formats that a program knows: the newest one, and the older ones that it can migrate.
type formats struct {
	newest uint64
	// steps have a migration for each older format, to the next one.
	steps map[uint64]migration
	// pieceBytes is the size of one write of a migration.
	pieceBytes int
}

func (k formats) oldest() uint64 {
	oldest := k.newest
	for oldest > 0 && k.steps[oldest-1].change != nil {
		oldest--
	}
	return oldest
}

// check returns an error if this program must not touch a directory.
func (k formats) check(f dirFormat) error {
	known := strconv.FormatUint(k.oldest(), 10)
	if k.oldest() < k.newest {
		known += fmt.Sprintf(" to %d", k.newest)
	}
	switch {
	case f.to > k.newest:
		return fmt.Errorf(
			"data directory has format %s, this program knows %s: install the newer program, or %s", f, known,
			ReinitHint)
	case f.from < k.oldest():
		return fmt.Errorf(
			"data directory has format %s, this program knows %s: run a program between the two first, or %s", f, known,
			ReinitHint)
	}
	return nil
}

// checkReadable returns an error if the directory cannot be read as it is.
func (k formats) checkReadable(fs vfs.FS, dir string) error {
	have, _, err := readFormat(fs, dir)
	if err != nil {
		return err
	}
	if err := k.check(have); err != nil {
		return err
	}
	if have != (dirFormat{k.newest, k.newest}) {
		return fmt.Errorf(
			"data directory has format %s, this program reads %d: start the node once with this program, which "+
				"migrates the directory", have, k.newest)
	}
	return nil
}
