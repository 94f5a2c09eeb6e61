package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// awkwardName is a file name with characters that a shell interprets.
const awkwardName = `Ann's "new"  $dir [1]*`

// paste runs the indented lines of a command's output in a shell, as if a user had pasted them. The programs that they
// call are replaced by stubs that print each argument in angle brackets.
func paste(t *testing.T, output string) string {
	t.Helper()
	script := "exec 3>&1; show() { printf '<%s>' \"$@\" >&3; }\n"
	for _, program := range []string{"baton", "scp", "ssh", "systemctl", "rm"} {
		script += program + "() { show " + program + " \"$@\"; }\n"
	}
	for line := range strings.Lines(output) {
		if strings.HasPrefix(line, "  ") {
			script += line
		}
	}
	out, err := exec.CommandContext(t.Context(), "bash", "-eu", "-O", "failglob", "-c", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s\n%s", err, out, script)
	}
	return string(out)
}

func TestPasteInitCommands(t *testing.T) {
	dir := filepath.Join(t.TempDir(), awkwardName)
	_, _, steps := baton(t, "init", "--out", dir)
	clitest.MustContain(t, paste(t, steps), "<run><--config><"+dir+"/node2/config.json>")
}

func TestPasteRotationAndRestoreCommands(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	request := filepath.Join(t.TempDir(), awkwardName)
	clitest.MustContain(t, paste(t, s.warns(append(s.on(0, "key rotate-processor"), "--request", request)...)),
		"<ROOT_KEY_FILE><"+request+">", "<--grant><"+request+">")

	s.backUp(0)
	s.stop()
	dir := t.TempDir()
	store, key, out := dir+"/store "+awkwardName, dir+"/key "+awkwardName, dir+"/"+awkwardName
	s.must(os.Rename(s.store, store))
	s.must(os.Rename(s.key, key))
	clitest.MustContain(t, paste(t, s.mustSucceed("restore", "--from", store, "--key", key, "--hosts", "::1", "--out", out)),
		"<scp><-pr><"+out+"/node1/.><root@[::1]:/etc/baton/>", "<scp><-pr><"+out+"/restored><root@[::1]:>",
		"<--from><"+store+"/", "<--key><"+key+">")
}
