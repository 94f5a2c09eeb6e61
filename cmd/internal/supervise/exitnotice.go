package supervise

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/reachable"
)

// sendTimes are the times after the exit at which the notice is sent. It is repeated because packets can be lost and
// nodes can be busy.
var sendTimes = [...]time.Duration{
	0, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond,
	300 * time.Millisecond, time.Second,
}

// resolveTimeout bounds the name lookups of the targets.
const resolveTimeout = 2 * time.Second

// exitNotifier has the exit notice of a worker and an open socket to each target. No lookup is needed after the exit.
// One goroutine uses it at a time: the reader of the worker's pipe until that has ended, and then publish.
type exitNotifier struct {
	notice []byte
	source netip.Addr
	conns  map[string]net.Conn
}

// setTargets opens sockets to new targets and closes those to old ones. It blocks during name lookups. Names that
// cannot be resolved are tried again with the next call.
func (e *exitNotifier) setTargets(ctx context.Context, targets []string) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for _, t := range targets {
		if e.conns[t] != nil {
			continue
		}
		if c, err := (reachable.System{Source: e.source}).DialContext(ctx, "udp", t); err == nil {
			e.conns[t] = c
		}
	}
	for t, c := range e.conns {
		if !slices.Contains(targets, t) {
			_ = c.Close()
			delete(e.conns, t)
		}
	}
}

// send sends the notice once to every target. It returns false if there is no notice.
func (e *exitNotifier) send() bool {
	if len(e.notice) == 0 {
		return false
	}
	for _, c := range e.conns {
		if _, err := c.Write(e.notice); err != nil {
			_, _ = c.Write(e.notice) // the first error can belong to an earlier packet
		}
	}
	return true
}

func (e *exitNotifier) close() {
	for _, c := range e.conns {
		_ = c.Close()
	}
}

// publish sends the notice now, and again in the background. wait returns when the background task has ended, and ends
// it when ctx ends.
func (e *exitNotifier) publish() (wait func(ctx context.Context)) {
	if !e.send() {
		e.close()
		return func(context.Context) {}
	}
	start := time.Now()
	stop := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer e.close()
		for _, at := range sendTimes[1:] {
			select {
			case <-time.After(time.Until(start.Add(at))):
				e.send()
			case <-stop:
				return
			}
		}
	}()
	var once sync.Once
	return func(ctx context.Context) {
		select {
		case <-done:
		case <-ctx.Done():
			once.Do(func() { close(stop) })
			<-done
		}
	}
}
