package admin

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestAdminSocketWithoutProc exercises the code that macOS and FreeBSD use, with a short and a long socket path.
func TestAdminSocketWithoutProc(t *testing.T) {
	for _, name := range []string{"d", strings.Repeat("d", 200)} {
		data := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(data, 0o700); err != nil {
			t.Fatal(err)
		}
		dir, err := openDirViaSymlink(data)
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

// The socket is recreated if another program deletes it.
func TestDeletedSocketReturns(t *testing.T) {
	data := t.TempDir()
	l, err := Listen(t.Context(), data)
	if err != nil {
		t.Fatal(err)
	}
	go l.Accept() //nolint:errcheck // Dial shows the result
	if err := os.Remove(filepath.Join(data, SocketName)); err != nil {
		t.Fatal(err)
	}
	conn, err := Dial(t.Context(), data)
	for end := time.Now().Add(time.Minute); err != nil && time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		conn, err = Dial(t.Context(), data)
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(conn.Close(), l.Close()); err != nil {
		t.Error(err)
	}
}
