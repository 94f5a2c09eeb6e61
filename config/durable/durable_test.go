package durable

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// The layout is certbot's: a certificate is reached through two links. The lab's power scenario tests the real effect.
func TestDependencies(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	t.Chdir(root)
	if err := errors.Join(err,
		os.Mkdir("etc", 0o700), os.Mkdir("live", 0o700), os.Mkdir("archive", 0o700), os.Mkdir("unrelated", 0o700),
		os.WriteFile("archive/cert2.pem", nil, 0o600),
		os.Symlink("../archive/cert2.pem", "live/cert.pem"), os.Symlink(root+"/live", "etc/tls"),
		os.Symlink("loop", "loop"), syscall.Mkfifo("pipe", 0o600),
	); err != nil {
		t.Fatal(err)
	}
	paths := []string{"etc/tls/cert.pem", root + "/etc/missing", "loop", "pipe", "/proc/version"}
	var got []string
	for _, path := range pathDependencies(paths) {
		if rest, ok := strings.CutPrefix(path, root); ok {
			got = append(got, "."+rest)
		}
	}
	if want := []string{".", "./etc", "./live", "./archive", "./archive/cert2.pem"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if err := Sync(paths...); err != nil {
		t.Error(err)
	}
}
