package datacmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Without lost_from, a recovery would report that all blocks from height 0 on may be lost.
func TestOriginRequiresLostFrom(t *testing.T) {
	for origin, valid := range map[string]bool{
		`{}`:               false,
		`{"lost_from": 3}`: true,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, restoredOrigin), []byte(origin), 0o600); err != nil {
			t.Fatal(err)
		}
		switch _, err := readOrigin(dir); {
		case valid && err != nil:
			t.Errorf("%s: %v", origin, err)
		case !valid && (err == nil || !strings.Contains(err.Error(), "lost_from")):
			t.Errorf("%s: got %v, want an error about lost_from", origin, err)
		}
	}
}
