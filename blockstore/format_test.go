package blockstore

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// Open must refuse a directory in an unsupported format without modifying it, and return a one-line error that says
// what to do.
func TestUnsupportedFormatIsNotTouched(t *testing.T) {
	fs, _ := goodDir(t)
	for text, want := range map[string]string{
		"10\n":   "it has format 10, but this binary supports only formats 7 to 9: use the release that wrote",
		"1010\n": "it has format 10, but this binary supports only formats 7 to 9: use the release that wrote",
		"6\n":    "it has format 6, but this binary supports only formats 7 to 9: use the release that wrote",
		"7\n":    "it has format 7, but this binary uses format 9: run `block convert --data-dir",
		"1009\n": "its conversion has not finished: run `block convert --data-dir",
		"x\n":    `file format contains "x\n", want a number such as 9`,
		"":       `file format contains ""`,
	} {
		writeFile(t, fs, formatName, []byte(text))
		changes := 0
		watched := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if changesDisk(op) && op.Kind != errorfs.OpFileClose || op.Kind == errorfs.OpRemove ||
				op.Kind == errorfs.OpMkdirAll || op.Kind == errorfs.OpLock {
				changes++
			}
			return nil
		}))
		_, openErr := Open(testOptions(watched))
		_, readErr := OpenReader(watched, testDir)
		for _, err := range []error{openErr, readErr} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, want %s", text, err, want)
			}
		}
		if changes > 0 {
			t.Errorf("%q: %d operations that change the disk", text, changes)
		}
	}
	writeFile(t, fs, formatName, []byte("9\n"))
	mustOpen(t, fs)
}

// If the format file is missing, the format recorded in the database applies.
func TestLostFormatFile(t *testing.T) {
	fs, _ := goodDir(t)
	if err := fs.Remove(fs.PathJoin(testDir, formatName)); err != nil {
		t.Fatal(err)
	}
	mustOpen(t, fs)
	if got := string(readFile(t, fs, formatName)); got != "9\n" {
		t.Errorf("format %q", got)
	}
}
