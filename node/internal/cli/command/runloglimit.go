package command

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"
)

const (
	// The same warning or error is logged up to repeatBurst times in a row, and after that once per repeatEvery.
	repeatBurst = 10
	repeatEvery = time.Minute
	// maxMessages is how many different messages a repeatLimit remembers.
	maxMessages = 1000
)

// repeatLimit is a zerolog hook that rate-limits repeated warnings and errors, so that neither a retry loop nor a
// client can fill the disk with logs. The zero value is ready to use, and is safe for concurrent use.
type repeatLimit struct {
	mu       sync.Mutex
	messages map[string]*repeats
}

type repeats struct {
	limit   *rate.Limiter
	dropped uint64 // lines dropped since this message was last logged
}

// Run implements zerolog.Hook.
func (l *repeatLimit) Run(e *zerolog.Event, level zerolog.Level, message string) {
	if level != zerolog.WarnLevel && level != zerolog.ErrorLevel {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.messages[message]
	if r == nil {
		if l.messages == nil || len(l.messages) >= maxMessages {
			l.messages = map[string]*repeats{}
		}
		r = &repeats{limit: rate.NewLimiter(rate.Every(repeatEvery), repeatBurst)}
		l.messages[message] = r
	}
	if !r.limit.Allow() {
		r.dropped++
		e.Discard()
	} else if r.dropped > 0 {
		e.Uint64("repeated", r.dropped)
		r.dropped = 0
	}
}
