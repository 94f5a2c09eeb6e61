// Package logqueue decouples a process from whatever reads its log. If the reader is slow, hangs or exits, lines are
// dropped and counted, and the process is never blocked.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package logqueue

import (
	"bytes"
	"io"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
)

const (
	// maxBytes limits the total size of the queued lines.
	maxBytes = 4 << 20
	// closeTimeout is how long Close waits for the reader.
	closeTimeout = time.Second
)

// Queue is an io.Writer that never blocks. A background goroutine forwards each write as a single write, in order, so
// that the lines of several processes are not interleaved in a shared pipe. Queued lines are lost if the process is
// killed. Queue is safe for concurrent use.
type Queue struct {
	out     io.Writer
	dropped atomic.Uint64
	report  atomic.Pointer[zerolog.Logger]
	done    chan struct{}

	mu      sync.Mutex
	changed *sync.Cond
	pending [][]byte
	bytes   int
	closed  bool
}

// New returns a Queue that forwards to the given writer. The caller must close it. New also makes the process ignore
// SIGPIPE, which would otherwise terminate a Go program when the reader of its stderr goes away.
func New(to io.Writer) *Queue {
	signal.Ignore(syscall.SIGPIPE)
	q := &Queue{out: to, done: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	go q.run()
	return q
}

// ReportTo sets the logger that is used to report the number of dropped lines once the reader has caught up.
func (q *Queue) ReportTo(log zerolog.Logger) { q.report.Store(&log) }

// Write queues p, which must consist of whole lines, or drops it if the queue is full or closed. It never returns an
// error.
func (q *Queue) Write(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || q.bytes >= maxBytes {
		q.drop(p)
		return len(p), nil
	}
	q.pending = append(q.pending, bytes.Clone(p))
	q.bytes += len(p)
	q.changed.Signal()
	return len(p), nil
}

func (q *Queue) drop(p []byte) { q.dropped.Add(uint64(bytes.Count(p, []byte{'\n'}))) }

// Dropped returns the number of lines that were dropped or could not be written.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// Metric returns a Prometheus counter that reports the value of Dropped.
func (q *Queue) Metric(name, help string) prometheus.Collector {
	dropped := func() float64 { return float64(q.Dropped()) }
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, dropped)
}

// Close flushes the queued lines, waiting for at most one second.
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed = true
	q.changed.Signal()
	q.mu.Unlock()
	select {
	case <-q.done:
	case <-time.After(closeTimeout):
	}
}

func (q *Queue) run() {
	defer close(q.done)
	var reported uint64
	for {
		p, ok := q.next()
		if !ok {
			return
		}
		if _, err := q.out.Write(p); err != nil {
			q.drop(p)
			continue
		}
		if dropped, log := q.Dropped(), q.report.Load(); dropped > reported && log != nil && q.empty() {
			log.Warn().Uint64("lines", dropped-reported).Msg("dropped output lines because the reader was too slow")
			reported = dropped
		}
	}
}

func (q *Queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending) == 0
}

// next blocks until a write is queued and returns it. ok is false once the queue is closed and empty.
func (q *Queue) next() (p []byte, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.pending) == 0 {
		if q.closed {
			return nil, false
		}
		q.changed.Wait()
	}
	p = q.pending[0]
	q.pending[0] = nil
	q.pending = q.pending[1:]
	q.bytes -= len(p)
	return p, true
}
