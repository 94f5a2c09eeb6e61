package config

import (
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/fsynctest"
)

func TestFilesAreSynced(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	fsynctest.Run(t, func(trace *fsynctest.Trace) {
		dir := t.TempDir()
		using := func(write func(path string, data []byte) error) func() {
			return func() {
				if err := write(filepath.Join(dir, "key"), []byte("secret")); err != nil {
					t.Fatal(err)
				}
			}
		}
		trace.Expect(dir, using(WriteSecretFile), "write key", "fsync key", "fsync .")
		trace.Expect(dir, using(ReplaceSecretFile), "write key.*", "fsync key.*", "rename key", "fsync .")
	})
}
