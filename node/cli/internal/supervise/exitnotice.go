package supervise

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

const (
	// resolveTimeout limits the time spent resolving the targets' host names.
	resolveTimeout = 2 * time.Second
	// noticeTimeout limits the time spent sending the notice. By then, the other nodes have detected the exit
	// themselves (R23b).
	noticeTimeout = time.Second
)

// exitNotifier holds a worker's exit notice and the IP address of each target, so that no DNS lookup is needed after
// the worker exits. Only one goroutine uses it at a time: first the reader of the worker's pipe and then, after that
// pipe has closed, publish.
type exitNotifier struct {
	notice []byte
	source netip.Addr
	addrs  map[string]string // ip:port by target
}

// setTargets resolves each new target and forgets removed targets. It blocks during DNS lookups. Names that cannot be
// resolved are retried on the next call.
func (e *exitNotifier) setTargets(ctx context.Context, targets []string) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	maps.DeleteFunc(e.addrs, func(t, _ string) bool { return !slices.Contains(targets, t) })
	for _, t := range targets {
		if host, port, err := net.SplitHostPort(t); err == nil && e.addrs[t] == "" {
			if ip, err := netutil.LookupIP(ctx, host); err == nil {
				e.addrs[t] = net.JoinHostPort(ip.String(), port)
			}
		}
	}
}

// publish sends the notice, if there is one, to every target in the background. The returned channel is closed when
// all attempts have finished.
func (e *exitNotifier) publish(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if len(e.notice) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
		defer cancel()
		var sends sync.WaitGroup
		for _, addr := range e.addrs {
			sends.Go(func() {
				if conn, err := (netutil.System{Source: e.source}).DialContext(ctx, "tcp", addr); err == nil {
					_ = driver.SendExitNotice(ctx, conn, e.notice) // if it is lost, the failover takes a little longer
				}
			})
		}
		sends.Wait()
	}()
	return done
}
