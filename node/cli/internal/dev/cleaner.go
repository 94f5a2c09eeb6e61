package dev

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"strings"
	"syscall"

	"github.com/baton-ha/baton/node/localnet"
)

// cleanerScript waits for the end of its input. It then kills the process groups on the last line, and removes the
// directory $1, if any. The second attempt covers a dying node that has created another file.
const cleanerScript = `while read -r line; do groups=$line; done
for group in $groups; do kill -s KILL -- "-$group"; done
[ -z "$1" ] || rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }`

// cleaner is a process that cleans up if this process dies, for example from the SIGKILL that an IDE's stop button
// sends. The launcher's parent-death signal is not enough: it exists only on Linux, removes no files, and reaches only
// the supervisors, whose workers keep their ports while they try to transfer leadership. The cleaner is a shell, so
// that it also survives if all processes of this binary are killed by name.
//
// A nil cleaner does nothing.
type cleaner struct {
	cmd   *exec.Cmd
	input io.Writer
}

// startCleaner starts a cleaner for a temporary directory, which may be "". It returns nil on a system without a shell.
func startCleaner(temporary string) (*cleaner, error) {
	cmd := exec.Command("/bin/sh", "-c", cleanerScript, "dev-cleaner", temporary) //nolint:noctx // it must outlive us
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("start the cleanup process: %w", err)
	}
	return &cleaner{cmd: cmd, input: input}, nil
}

// track tells the cleaner which processes are running now.
func (c *cleaner) track(nodes []*localnet.Node) {
	if c == nil {
		return
	}
	var groups strings.Builder
	for _, n := range nodes {
		if n.Running() {
			fmt.Fprintf(&groups, "%d ", n.Process().PID())
		}
	}
	_, _ = fmt.Fprintln(c.input, groups.String()) // fails only if the cleaner was killed
}

// close stops the cleaner without letting it clean up.
func (c *cleaner) close() {
	if c != nil {
		_ = c.cmd.Process.Kill()
		_ = c.cmd.Wait()
	}
}
