package supervise

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// sendTimes lists the delays after the worker's exit at which the exit notice is sent. The notice is repeated because
// packets can be lost and nodes can be busy.
var sendTimes = [...]time.Duration{
	0, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond,
	300 * time.Millisecond, time.Second,
}

// resolveTimeout limits the time spent resolving the targets' host names.
const resolveTimeout = 2 * time.Second

// exitNotifier holds a worker's exit notice and an open socket to each target, so that no DNS lookup is needed after
// the worker exits. Only one goroutine uses it at a time: first the reader of the worker's pipe and then, after that
// pipe has closed, publish.
type exitNotifier struct {
	notice []byte
	source netip.Addr
	conns  map[string]net.Conn
}

// setTargets opens a socket to each new target and closes the sockets of removed targets. It blocks during DNS
// lookups. Names that cannot be resolved are retried on the next call.
func (e *exitNotifier) setTargets(ctx context.Context, targets []string) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for _, t := range targets {
		if e.conns[t] != nil {
			continue
		}
		if c, err := (netutil.System{Source: e.source}).DialContext(ctx, "udp", t); err == nil {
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
			_, _ = c.Write(e.notice) // retry, because the error may have been caused by an earlier packet
		}
	}
	return true
}

func (e *exitNotifier) close() {
	for _, c := range e.conns {
		_ = c.Close()
	}
}

// publish sends the notice immediately, and repeats it in the background according to sendTimes. The returned function
// waits for the repetitions to finish, and cancels them if its context is done first.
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
