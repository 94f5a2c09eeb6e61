package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// commandTimeout is the timeout for one call to lab.sh. It is long because the first call downloads Debian, and
// because a command may process a million blocks.
const commandTimeout = 30 * time.Minute

// lab is one set of machines.
type lab struct {
	dir string
	log io.Writer
}

// sh runs lab.sh, and returns its output.
func (l *lab) sh(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var out strings.Builder
	cmd := exec.CommandContext(ctx, "./lab.sh", args...)
	cmd.Env = append(cmd.Environ(), "LAB="+l.dir)
	cmd.Stdout = io.MultiWriter(&out, l.log)
	cmd.Stderr = cmd.Stdout
	cmd.WaitDelay = 10 * time.Second
	err := cmd.Run()
	return out.String(), err
}

// addFile copies a file into root's home directory on every machine that is created from now on.
func (l *lab) addFile(name, from string) error {
	data, err := os.ReadFile(from)
	if err := errors.Join(err, os.MkdirAll(filepath.Join(l.dir, "home"), 0o700)); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(l.dir, "home", name), data, 0o755)
}

// exists reports whether a machine has a disk.
func (l *lab) exists(machine string) bool {
	_, err := os.Stat(filepath.Join(l.dir, machine))
	return err == nil
}

// run runs a block on each of its machines in turn, after booting any that do not exist yet.
func (l *lab) run(ctx context.Context, b block) error {
	if fresh := slices.DeleteFunc(slices.Clone(b.on), l.exists); len(fresh) > 0 {
		if _, err := l.sh(ctx, append([]string{"boot"}, fresh...)...); err != nil {
			return fmt.Errorf("%s: boot: %w", b.location, err)
		}
	}
	for _, machine := range b.on {
		_, _ = fmt.Fprintf(l.log, "\n== %s, %s on %s\n%s",
			time.Now().Format(time.TimeOnly), b.location, machine, b.script)
		out, err := l.sh(ctx, "on", machine, strict(b.script))
		if err != nil {
			return fmt.Errorf("%s on %s: %w", b.location, machine, err)
		}
		if line := firstMissingLine(b.want, out); line != "" {
			return fmt.Errorf("%s on %s: the output does not contain %q", b.location, machine, line)
		}
	}
	return nil
}

// prelude is prepended to every script. `eventually COMMAND` retries a command until it succeeds, and `refused COMMAND`
// succeeds if the command fails.
const prelude = `set -eu
eventually() { local end=$((SECONDS + 120)); until eval "$*"; do ((SECONDS < end)) || return 1; sleep 0.2; done; }
refused() { ! "$@"; }
`

// strict rewrites a script so that it exits on the first error. set -e alone is not enough, because it ignores a
// failure on the left of &&.
func strict(script string) string {
	script = strings.ReplaceAll(script, "; done", " || exit; done")
	return prelude + regexp.MustCompile(`(?m)(&&\s.*[^&\\\n])$`).ReplaceAllString(script, "$1 || exit")
}
