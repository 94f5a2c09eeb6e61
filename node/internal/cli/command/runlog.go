package command

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/internal/cli/terminal"
)

// logTime is RFC 3339 with milliseconds.
const logTime = "2006-01-02T15:04:05.000Z07:00"

// logGate is a log level that can be changed at run time. A zerolog.Logger's own level cannot, because every component
// holds its own copy of the logger. logGate is safe for concurrent use.
type logGate struct{ least atomic.Int32 }

// Sample implements zerolog.Sampler.
func (g *logGate) Sample(level zerolog.Level) bool { return int32(level) >= g.least.Load() }

// set changes the level, which must be valid.
func (g *logGate) set(level string) {
	l, err := zerolog.ParseLevel(level)
	if err != nil {
		l = zerolog.InfoLevel
	}
	g.least.Store(int32(l))
}

// newLogger returns a logger configured by c, which must be valid.
func newLogger(to io.Writer, c config.Log) zerolog.Logger {
	log, _ := newGatedLogger(to, c)
	return log
}

// newGatedLogger is like newLogger. The returned gate changes the level of the logger and of all loggers derived from
// it.
func newGatedLogger(to io.Writer, c config.Log) (zerolog.Logger, *logGate) {
	gate := &logGate{}
	gate.set(c.Level)
	to = terminal.NewLogWriter(to, c.Format == "console", logTime)
	// Add the timestamp ourselves: zerolog's has only second precision, unless we change a global variable.
	stamp := zerolog.HookFunc(func(e *zerolog.Event, _ zerolog.Level, _ string) {
		e.Str(zerolog.TimestampFieldName, time.Now().UTC().Format(logTime))
	})
	return zerolog.New(to).Hook(stamp).Sample(gate), gate
}

// holdBytes is the maximum size of a holdingWriter's buffer.
const holdBytes = 1 << 20

// holdingWriter buffers log output until release is called. If startup fails, the buffer is never released, so the
// error is the only thing that the operator sees. It is safe for concurrent use.
type holdingWriter struct {
	mu   sync.Mutex
	to   io.Writer
	held bytes.Buffer
	free bool
}

// Write buffers p, or drops it if the buffer is full. After release, it writes p directly.
func (w *holdingWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.free {
		return w.to.Write(p)
	}
	if w.held.Len()+len(p) <= holdBytes {
		w.held.Write(p)
	}
	return len(p), nil
}

// release flushes the buffer and stops buffering.
func (w *holdingWriter) release() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.free = true
	_, err := w.held.WriteTo(w.to)
	return err
}
