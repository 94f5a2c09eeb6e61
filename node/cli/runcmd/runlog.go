package runcmd

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/terminal"
)

// logTimeFormat is RFC 3339 with milliseconds.
const logTimeFormat = "2006-01-02T15:04:05.000Z07:00"

// levelFilter is a log level that can be changed at run time. A zerolog.Logger's own level cannot, because every
// component holds its own copy of the logger. levelFilter is safe for concurrent use.
type levelFilter struct{ minLevel atomic.Int32 }

// Sample implements zerolog.Sampler.
func (f *levelFilter) Sample(level zerolog.Level) bool { return int32(level) >= f.minLevel.Load() }

// set changes the level, which must be valid.
func (f *levelFilter) set(level string) {
	l, err := zerolog.ParseLevel(level)
	if err != nil {
		l = zerolog.InfoLevel
	}
	f.minLevel.Store(int32(l))
}

// newLogger returns a logger configured by c, which must be valid.
func newLogger(to io.Writer, c config.Log) zerolog.Logger {
	log, _ := newFilteredLogger(to, c)
	return log
}

// newFilteredLogger is like newLogger. The returned gate changes the level of the logger and of all loggers derived
// from it.
func newFilteredLogger(to io.Writer, c config.Log) (zerolog.Logger, *levelFilter) {
	gate := &levelFilter{}
	gate.set(c.Level)
	to = terminal.NewLogWriter(to, c.Format == "console", logTimeFormat)
	// Add the timestamp ourselves: zerolog's has only second precision, unless we change a global variable.
	stamp := zerolog.HookFunc(func(e *zerolog.Event, _ zerolog.Level, _ string) {
		e.Str(zerolog.TimestampFieldName, time.Now().UTC().Format(logTimeFormat))
	})
	return zerolog.New(to).Hook(stamp).Sample(gate), gate
}

// maxDeferredBytes is the maximum size of a deferredWriter's buffer.
const maxDeferredBytes = 1 << 20

// deferredWriter buffers log output until release is called. If startup fails, the buffer is never released, so the
// error is the only thing that the operator sees. It is safe for concurrent use.
type deferredWriter struct {
	mu       sync.Mutex
	to       io.Writer
	held     bytes.Buffer
	released bool
}

// Write buffers p, or drops it if the buffer is full. After release, it writes p directly.
func (w *deferredWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.released {
		return w.to.Write(p)
	}
	if w.held.Len()+len(p) <= maxDeferredBytes {
		w.held.Write(p)
	}
	return len(p), nil
}

// release flushes the buffer and stops buffering.
func (w *deferredWriter) release() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released = true
	_, err := w.held.WriteTo(w.to)
	return err
}
