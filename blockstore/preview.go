package blockstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpenPreview is like [OpenReader], but also accepts a directory for which OpenReader returns [ErrOldFormat]. The
// Reader then returns what the directory will contain after [Convert]. Use it for the checks that decide whether a
// node may start, because they must pass before the conversion.
func OpenPreview(fs vfs.FS, dir string) (*Reader, error) {
	r, err := openPreview(fs, dir)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", dir, err)
	}
	return r, nil
}

func openPreview(fs vfs.FS, dir string) (*Reader, error) {
	r, err := openFiles(fs, dir, checkConvertible)
	if err != nil {
		return nil, err
	}
	at, err := readConversionCursor(r.overlay)
	if err == nil {
		r.db = convertedView{Reader: r.overlay, at: at}
		err = r.load(dir, decodeOldJournalRecord)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// convertedView converts the value of each record that is read with Get. It converts neither keys nor the results of
// iterators, because a [Reader] reads every record that a [formatStep] changes by a key that stays the same.
type convertedView struct {
	pebble.Reader
	at conversionCursor
}

// Get implements [pebble.Reader].
func (v convertedView) Get(key []byte) ([]byte, io.Closer, error) {
	value, closer, err := v.Reader.Get(key)
	if err != nil {
		return nil, nil, err
	}
	for at := v.at; at.format < formatVersion; at = at.nextStep() {
		selects := func(prefix string) bool { return bytes.HasPrefix(key, []byte(prefix)) }
		if step := at.step(); bytes.Compare(key, at.key) >= 0 && slices.ContainsFunc(step.prefixes, selects) {
			_, value = step.convert(key, value)
		}
	}
	return value, closer, nil
}
