package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/archive"
	"github.com/baton-ha/baton/node/statesync"
)

const (
	barInterval  = 200 * time.Millisecond // between two updates of the bar
	lineInterval = 5 * time.Second        // between two lines without a terminal
)

// progressWriter prints the progress of `baton sync`: as a bar on a terminal, otherwise as lines or as JSON objects. It
// is safe for concurrent use.
type progressWriter struct {
	cmd    *cobra.Command
	asJSON bool
	screen bool
	every  time.Duration

	mu    sync.Mutex
	last  time.Time
	width int // length of the line on the terminal
	bytes uint64
}

func newProgressWriter(cmd *cobra.Command, asJSON, terminal bool) *progressWriter {
	m := &progressWriter{cmd: cmd, asJSON: asJSON, screen: terminal && !asJSON, every: lineInterval}
	if m.screen {
		m.every = barInterval
	}
	return m
}

// step is one line of the JSON output of `baton sync`.
type step struct {
	Phase            string       `json:"phase"` // state, blocks or done
	Height           block.Height `json:"height"`
	Target           block.Height `json:"target,omitempty"`
	Bytes            uint64       `json:"bytes,omitempty"`
	Done             float64      `json:"done,omitempty"`
	Pieces           uint64       `json:"pieces,omitempty"`
	Known            uint64       `json:"pieces_known,omitempty"`
	BytesPerSecond   float64      `json:"bytes_per_second,omitempty"`
	RemainingSeconds float64      `json:"remaining_seconds,omitempty"`
}

// transfer prints a client's progress until stop is called.
func (w *progressWriter) transfer(c *statesync.Client) (stop func()) {
	over := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(barInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				w.state(c.Progress(), false)
			case <-over:
				w.state(c.Progress(), true)
				return
			}
		}
	})
	return func() {
		close(over)
		wg.Wait()
	}
}

func (w *progressWriter) state(p statesync.Progress, always bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bytes = p.Bytes
	text := fmt.Sprintf("state of block %d %s %3.0f%%  %s, %s/s, %d of %d pieces", p.Height, bar(p.Done, w.screen),
		100*p.Done,
		bytesText(float64(p.Bytes)), bytesText(p.BytesPerSecond), p.Pieces, p.Known)
	if p.Running && p.Remaining > 0 {
		text += fmt.Sprintf(", %v left", p.Remaining.Round(time.Second))
	}
	w.put(always, text, step{
		Phase: "state", Height: p.Height, Bytes: p.Bytes, Done: p.Done, Pieces: p.Pieces, Known: p.Known,
		BytesPerSecond: p.BytesPerSecond, RemainingSeconds: p.Remaining.Seconds(),
	})
}

// block prints that a block was executed.
func (w *progressWriter) block(h, tip block.Height) {
	w.mu.Lock()
	defer w.mu.Unlock()
	done := float64(h) / float64(max(tip, 1))
	w.put(h == tip, fmt.Sprintf("block %d of %d %s", h, tip, bar(done, w.screen)),
		step{Phase: "blocks", Height: h, Target: tip, Done: done})
}

// put prints a line unless the last one is too recent.
func (w *progressWriter) put(always bool, text string, s step) {
	now := time.Now()
	if !always && now.Sub(w.last) < w.every {
		return
	}
	w.last = now
	to := w.cmd.OutOrStdout()
	if w.asJSON {
		_ = json.NewEncoder(to).Encode(s) // the last line reports the error
		return
	}
	if !w.screen {
		fmt.Fprintln(to, text) //nolint:errcheck // progress output may fail
		return
	}
	fmt.Fprintf(to, "\r%-*s", w.width, text) //nolint:errcheck // progress output may fail
	w.width = len(text)
}

// end moves to the next line after a bar.
func (w *progressWriter) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leave()
}

func (w *progressWriter) leave() {
	if w.screen && w.width > 0 {
		fmt.Fprintln(w.cmd.OutOrStdout()) //nolint:errcheck // progress output may fail
		w.width = 0
	}
}

// done prints the result.
func (w *progressWriter) done(h block.Height, sum *archive.Summary) error {
	w.end()
	if w.asJSON {
		return json.NewEncoder(w.cmd.OutOrStdout()).Encode(step{Phase: "done", Height: h, Bytes: w.bytes, Done: 1})
	}
	return printf(w.cmd, "the folder is at block %d: %s of state, %d blocks\n", h, bytesText(float64(w.bytes)),
		sum.Blocks)
}

// logger returns the logger for the client. Its lines do not damage the bar.
func (w *progressWriter) logger(c config.Log) zerolog.Logger {
	if w.asJSON {
		c.Format = "json"
	}
	return newLogger(w, c)
}

// Write prints log lines below the bar.
func (w *progressWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leave()
	return w.cmd.OutOrStdout().Write(b)
}

// bar returns a progress bar, or "" without a terminal.
func bar(done float64, draw bool) string {
	if !draw {
		return ""
	}
	const width = 24
	n := int(width * min(max(done, 0), 1))
	return "[" + strings.Repeat("#", n) + strings.Repeat(".", width-n) + "]"
}

func bytesText(n float64) string {
	for _, unit := range []string{"B", "KiB", "MiB", "GiB"} {
		if n < 1024 {
			return fmt.Sprintf("%.4g %s", n, unit)
		}
		n /= 1024
	}
	return fmt.Sprintf("%.4g TiB", n)
}
