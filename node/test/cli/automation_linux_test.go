package cli

import (
	"os"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestStatusShowsPendingRestart(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	awaitOutput(t, s.on(0, "status"), "OK: ")
	awaitPending := func(want ...string) {
		t.Helper()
		eventually(t, "the pending restart is reported", func() bool {
			var r statusReport
			_, out, _ := baton(t, s.on(0, "status --json")...)
			clitest.ReadJSON(t, out, &r)
			return len(r.Nodes) == 1 && slices.Equal(r.Nodes[0].PendingRestart, want)
		})
	}

	// The node detects the changed config file without a reload, and does not apply the change by itself.
	s.set(0, "log.level", "warn", "retention.period", "168h")
	awaitPending("retention.period")
	awaitOutput(t, s.on(0, "status"), "OK: ", "needs a restart: retention.period", "exit 0")
	clitest.MustContain(t, s.mustSucceed(s.on(0, "reload")...), "changed: log.level")
	s.set(0, "retention.period", "off")
	awaitPending()

	// A reload also compares the contents of files.
	s.mustSucceed("key", "new", "--out", s.file(0, "keys/app.json"))
	s.set(0, "keys.app", "keys/app.json")
	awaitPending("keys.app")
	s.stop()
	s.start()
	awaitOutput(t, s.on(0, "reload"), "nothing changed")
	awaitPending()
	s.must(os.Remove(s.file(0, "keys/app.json")))
	s.mustSucceed("key", "new", "--out", s.file(0, "keys/app.json"))
	s.mustSucceed(s.on(0, "reload")...)
	awaitPending("keys.app")
}

func TestRepeatedBootstrapAndAdd(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	s.backUp(0) // a backup prevents a first bootstrap, but repeating the command must still succeed
	clitest.MustContain(t, s.mustSucceed(s.on(0, "bootstrap --json")...), `"changed": false`)

	host, out := clitest.UniqueHost(), s.file(1, "")
	add := s.on(0, "member add --json --id node2 --host "+host+" --out "+out)
	awaitOutput(t, add, `"changed": true`, "exit 0")
	key := s.mustSucceed("key", "show", "--key", s.file(1, "keys/node.json"))
	awaitOutput(t, add, `"changed": false`, "exit 0")
	clitest.MustContain(t, s.mustSucceed(s.on(0, "member list")...), "invited, not joined yet  key "+key)
	awaitOutput(t, s.on(0, "member add --id node2 --host "+clitest.UniqueHost()+" --out "+out), "not empty", "exit 1")

	s.startNode(1)
	awaitOutput(t, s.on(0, "member add --id node2 --host "+host+" --out "+out), "already been added", "exit 0")
	awaitOutput(t, s.on(0, "member add --id node2 --host "+clitest.UniqueHost()+" --out "+out), "is already a member at", "exit 1")
	awaitOutput(t, s.on(0, "member add --id node2 --host "+host+" --out "+t.TempDir()), "already been added", "exit 0")
}
