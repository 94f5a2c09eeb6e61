// Package logqueue keeps a program independent of the reader of its log. A reader that is slow, hangs or has ended
// costs lines, which are counted. It never delays the program.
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
	// maxBytes bounds the lines that wait for the reader.
	maxBytes = 4 << 20
	// closeTimeout is how long Close waits for the reader.
	closeTimeout = time.Second
)

// Queue is a writer that never waits. One goroutine passes each write on as one write, in order, so the lines of
// several processes do not mix in a shared pipe. A process that is killed loses the waiting lines. Queue is safe for
// concurrent use.
type Queue struct {
	to     io.Writer
	lost   atomic.Uint64
	report atomic.Pointer[zerolog.Logger]
	done   chan struct{}

	mu      sync.Mutex
	changed *sync.Cond
	waiting [][]byte
	bytes   int
	closed  bool
}

// New returns a queue in front of to. The caller must close it. From now on the process ignores SIGPIPE, with which Go
// ends a program whose stderr has lost its reader.
func New(to io.Writer) *Queue {
	signal.Ignore(syscall.SIGPIPE)
	q := &Queue{to: to, done: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	go q.run()
	return q
}

// ReportTo sets the logger that receives the number of lost lines when the reader has caught up again.
func (q *Queue) ReportTo(log zerolog.Logger) { q.report.Store(&log) }

// Write queues whole lines, or drops them if the queue is full or closed. It returns no error.
func (q *Queue) Write(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || q.bytes >= maxBytes {
		q.drop(p)
		return len(p), nil
	}
	q.waiting = append(q.waiting, bytes.Clone(p))
	q.bytes += len(p)
	q.changed.Signal()
	return len(p), nil
}

func (q *Queue) drop(p []byte) { q.lost.Add(uint64(bytes.Count(p, []byte{'\n'}))) }

// Lost returns the number of lines that were dropped, or whose write has failed.
func (q *Queue) Lost() uint64 { return q.lost.Load() }

// Metric returns Lost as a counter.
func (q *Queue) Metric(name, help string) prometheus.Collector {
	lost := func() float64 { return float64(q.Lost()) }
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, lost)
}

// Close writes the waiting lines. It gives up after a second.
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
		if _, err := q.to.Write(p); err != nil {
			q.drop(p)
			continue
		}
		if lost, log := q.Lost(), q.report.Load(); lost > reported && log != nil && q.empty() {
			log.Warn().Uint64("lines", lost-reported).Msg("lines were lost, because their reader was too slow")
			reported = lost
		}
	}
}

func (q *Queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) == 0
}

// next waits for a write. ok is false when the queue is closed and empty.
func (q *Queue) next() (p []byte, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) == 0 {
		if q.closed {
			return nil, false
		}
		q.changed.Wait()
	}
	p = q.waiting[0]
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
	q.bytes -= len(p)
	return p, true
}
