package admin

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestAdminSocketWithoutProc runs the code for macOS and FreeBSD, with a short and a long path.
func TestAdminSocketWithoutProc(t *testing.T) {
	for _, name := range []string{"d", strings.Repeat("d", 200)} {
		data := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(data, 0o700); err != nil {
			t.Fatal(err)
		}
		dir, err := linkDir(data)
		if err != nil {
			t.Fatal(err)
		}
		l, err := listenAdmin(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := Dial(t.Context(), data)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(conn.Close(), l.Close(), dir.Close()); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(data); err != nil || len(left) > 0 {
			t.Errorf("the data directory has %v, %v", left, err)
		}
		if _, err := os.Lstat(dir.temp); err == nil {
			t.Errorf("%s was not removed", dir.temp)
		}
	}
}
