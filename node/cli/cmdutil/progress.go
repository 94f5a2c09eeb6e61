package cmdutil

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/terminal"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// progressInterval is the time between progress lines. A command that finishes sooner prints none.
const progressInterval = 10 * time.Second

// WithProgress makes cmd print its latest progress report to stderr at every progressInterval, and returns cmd. It
// prints whole lines, which suit the journal as well as a terminal.
func WithProgress(cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var printer sync.WaitGroup
		defer printer.Wait()
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()

		var latest atomic.Pointer[string]
		cmd.SetContext(progress.WithListener(ctx, func(step string) { latest.Store(&step) }))
		stderr := &lockedWriter{w: cmd.ErrOrStderr()}
		cmd.SetErr(stderr)
		started := time.Now()
		printer.Go(func() {
			for wait.Sleep(ctx, progressInterval) {
				if step := latest.Load(); step != nil {
					elapsed := time.Since(started).Round(time.Second)
					stderr.tryPrint(fmt.Sprintf("progress: %s (%v elapsed)\n", terminal.Sanitize(*step), elapsed))
				}
			}
		})
		return run(cmd, args)
	}
	return cmd
}

// lockedWriter serializes a command's warnings and its progress lines.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

// tryPrint writes text, and ignores errors. That includes SIGPIPE, as after a dropped SSH connection, which would
// otherwise kill a recovery halfway, or keep `backup verify` from deleting its copy of the processor key.
func (l *lockedWriter) tryPrint(text string) {
	if l.w == os.Stderr {
		ignored := make(chan os.Signal, 1)
		signal.Notify(ignored, syscall.SIGPIPE)
		defer signal.Stop(ignored)
	}
	_, _ = io.WriteString(l, text)
}
