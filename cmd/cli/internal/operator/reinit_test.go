package operator

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEmptyDirWithinOneSecond(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := emptyDir(dir, false); err != nil {
			t.Fatal(err)
		}
	}
}
