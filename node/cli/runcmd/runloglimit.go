package runcmd

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"
)

const (
	// The same warning or error is logged up to repeatBurst times in a row, and after that once per repeatInterval.
	repeatBurst    = 10
	repeatInterval = time.Minute
	// maxMessages is how many different messages a repeatLimiter remembers.
	maxMessages = 1000
)

// repeatLimiter is a zerolog hook that rate-limits repeated warnings and errors, so that neither a retry loop nor a
// client can fill the disk with logs. The zero value is ready to use, and is safe for concurrent use.
type repeatLimiter struct {
	mu       sync.Mutex
	messages map[string]*repeatState
}

type repeatState struct {
	limit   *rate.Limiter
	dropped uint64 // lines dropped since this message was last logged
}

// Run implements zerolog.Hook.
func (l *repeatLimiter) Run(e *zerolog.Event, level zerolog.Level, message string) {
	if level != zerolog.WarnLevel && level != zerolog.ErrorLevel {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.messages[message]
	if r == nil {
		if l.messages == nil || len(l.messages) >= maxMessages {
			l.messages = map[string]*repeatState{}
		}
		r = &repeatState{limit: rate.NewLimiter(rate.Every(repeatInterval), repeatBurst)}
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
