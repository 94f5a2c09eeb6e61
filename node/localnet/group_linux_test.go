package localnet_test

import (
	"errors"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/node/localnet"
)

func TestKillWaitsForOrphans(t *testing.T) {
	adopt := func(on uintptr) {
		if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, on, 0, 0, 0); err != nil {
			t.Fatal(err)
		}
	}
	adopt(1)
	defer adopt(0)
	l := localnet.NewLauncher()
	defer l.Close()
	log := filepath.Join(t.TempDir(), "log")
	p, err := l.StartLogged(exec.CommandContext(t.Context(), "sh", "-c", "sleep 600 & echo ready; wait"), log, nil)
	if err != nil {
		t.Fatal(err)
	}
	for localnet.Tail(log, 1) != "ready" {
		time.Sleep(time.Millisecond)
	}
	p.Kill()
	if err := syscall.Kill(-p.PID(), 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("the group still has a process: %v", err)
	}
}
