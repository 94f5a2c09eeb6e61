package host

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestDropInCommand(t *testing.T) {
	dir := filepath.Join(t.TempDir(), `baton@a\x2db.service.d`)
	command := dropInCommand(dir, []string{"[Service]", "ReadWritePaths=" + quoteUnitWord(`/srv/Ann's "disk" 100%s`)})
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	got, err := os.ReadFile(filepath.Join(dir, "sandbox.conf"))
	if want := "[Service]\n" + `ReadWritePaths="/srv/Ann's \"disk\" 100%%s"` + "\n"; err != nil || string(got) != want {
		t.Errorf("the drop-in contains %q, want %q; error: %v", got, want, err)
	}
}
