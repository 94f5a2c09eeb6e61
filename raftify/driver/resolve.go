package driver

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

const (
	refreshAfter = 15 * time.Second // age at which a cached address is refreshed in the background
	retryAfter   = time.Second / 2  // used instead while a name is unresolved or its node is unresponsive
)

// resolver is a non-blocking DNS cache that maps host:port to ip:port. Lookups run in the background, so a name has no
// address until its first lookup completes. If the name server stops responding, the last known address remains in
// use.
type resolver struct {
	ctx    context.Context
	log    *slog.Logger
	failed *logLimiter // rate-limits warnings about failed lookups, per host
	wg     sync.WaitGroup
	lookup func(ctx context.Context, host string) (netip.Addr, error)

	mu    sync.Mutex
	hosts map[string]*hostEntry
}

type hostEntry struct {
	ip         netip.Addr
	lookedUpAt time.Time
	busy       bool
}

func newResolver(ctx context.Context, log *slog.Logger) *resolver {
	return &resolver{
		ctx: ctx, log: log, failed: newLogLimiter(time.Minute), hosts: map[string]*hostEntry{},
		lookup: netutil.LookupIP,
	}
}

// resolve returns the cached IP address and port for addr. ok is false until the name has been resolved.
func (r *resolver) resolve(addr string) (ap netip.AddrPort, ok bool) {
	return r.resolveWithMaxAge(addr, refreshAfter)
}

// resolveWithMaxAge is like [resolver.resolve], but starts a new lookup if the cached address is older than age.
func (r *resolver) resolveWithMaxAge(addr string, age time.Duration) (ap netip.AddrPort, ok bool) {
	if ap, err := netip.ParseAddrPort(addr); err == nil {
		return ap, true
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, false
	}
	p, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, false
	}
	ip := r.resolveHost(host, age)
	return netip.AddrPortFrom(ip, uint16(p)), ip.IsValid()
}

func (r *resolver) resolveHost(host string, age time.Duration) netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.hosts[host]
	if e == nil {
		if len(r.hosts) >= 4*maxMembers {
			clear(r.hosts)
		}
		e = &hostEntry{}
		r.hosts[host] = e
	}
	if !e.ip.IsValid() {
		age = retryAfter
	}
	if !e.busy && r.ctx.Err() == nil && time.Since(e.lookedUpAt) > age {
		e.busy, e.lookedUpAt = true, time.Now()
		r.wg.Go(func() { r.refresh(host, e) })
	}
	return e.ip
}

func (r *resolver) refresh(host string, e *hostEntry) {
	// We deliberately set no timeout. The system resolver has its own, and needs 5 s to fail over from a dead name
	// server.
	ip, err := r.lookup(r.ctx, host)
	if err != nil && r.ctx.Err() == nil && r.failed.allow(host) {
		r.log.Warn("failed to resolve peer host name", "host", host, "error", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	e.busy = false
	if err == nil {
		e.ip = ip
	}
}
