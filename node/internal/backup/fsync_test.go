package backup

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/fsynctest"
)

func TestDirSyncsFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	fsynctest.Run(t, func(trace *fsynctest.Trace) {
		dir := t.TempDir()
		put := func() {
			if err := Dir(dir).Put(t.Context(), "a/b/file", strings.NewReader("content")); err != nil {
				t.Fatal(err)
			}
		}
		trace.Expect(dir, put, "write a/b/*", "fsync a/b/*", "rename a/b/file", "fsync a/b", "fsync a", "fsync .")
	})
}
