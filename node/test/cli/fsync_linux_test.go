package cli

import (
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/fsynctest"
)

// The files that a command writes or relies on must survive a power failure directly after the command.
func TestCommandsSyncFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	t.Setenv(asBaton, "") // the traced process must run this test, not baton
	fsynctest.Run(t, func(trace *fsynctest.Trace) {
		t.Setenv(asBaton, "1")
		s := newSite(t, 1)
		dir := s.file(0, "")
		command := func(name string, args ...string) func() {
			return func() { s.mustSucceed(append(s.on(0, name), args...)...) }
		}
		const syncKey = "fsync keys/node.json" // the tool that copied the key may not have synced it
		trace.Expect(dir, command("config check --local"), "fsync .", "fsync config.json", "fsync data", "fsync keys", syncKey)
		trace.Expect(dir, command("config set", "log.level", "warn"), syncKey, "rename config.json")
		trace.Expect(dir, func() { s.start(); s.pay() }, syncKey, "fsync data/journal")
		trace.Expect(dir, command("reload"), syncKey)

		s.backUp(0)
		s.pay()
		s.backUp(0)
		s.stop()
		trace.Expect(dir, command("config check --local"), "fsync node1.member")
		trace.Expect(dir, command("block export", "--out", filepath.Join(dir, "export")),
			"write export.*.part", "fsync export.*.part", "rename export", "fsync .")
		trace.Expect(dir, command("reinit --force"), "rename data.old-*", "mkdir data", "fsync .")

		next, restore := s.successor(1)
		trace.Expect(next.dir, func() { next.mustSucceed(append(restore, "--to", "1")...) },
			"write undone.jsonl", "fsync undone.jsonl", "fsync node1/config.json")
	})
}
