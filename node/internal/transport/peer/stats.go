package peer

import (
	"sync"
	"sync/atomic"
	"time"
)

// Stats contains a link's statistics. QueuedBytes and Conns are gauges, and the other fields are counters that
// accumulate from the creation of the link.
type Stats struct {
	BytesIn, BytesOut   uint64 // frame bytes, including frame headers but excluding TLS overhead
	FramesIn, FramesOut uint64 // includes pings and greetings
	Connects            uint64 // successful outgoing connections
	Accepts             uint64 // successful incoming connections of all protocols but the election's
	Drops               uint64 // frames rejected by a full queue, or queued in a connection that was lost
	Refused             uint64 // failed handshakes and hellos in either direction, and connections over a limit
	ProtocolErrors      uint64 // connections closed because of invalid data from the peer
	QueuedBytes         uint64 // bytes in the queues of outgoing connections
	Conns               uint64 // open incoming connections that count towards Config.MaxConns
}

type counters struct {
	bytesIn, bytesOut, framesIn, framesOut           atomic.Uint64
	connects, accepts, drops, refused, protocolError atomic.Uint64
}

// Stats returns the link's statistics. The values are not an atomic snapshot.
func (l *Link) Stats() Stats {
	s := Stats{
		BytesIn: l.count.bytesIn.Load(), BytesOut: l.count.bytesOut.Load(),
		FramesIn: l.count.framesIn.Load(), FramesOut: l.count.framesOut.Load(),
		Connects: l.count.connects.Load(), Accepts: l.count.accepts.Load(),
		Drops: l.count.drops.Load(), Refused: l.count.refused.Load(),
		ProtocolErrors: l.count.protocolError.Load(),
		Conns:          uint64(l.handshakes.Len()) + uint64(l.authenticated.Load()),
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, r := range l.byID {
		stream, rpc, _ := r.outgoingConns()
		if stream != nil {
			s.QueuedBytes += uint64(stream.out.queuedBytes())
		}
		if rpc != nil {
			s.QueuedBytes += uint64(rpc.w.out.queuedBytes())
		}
	}
	return s
}

// logLimiter allows one log line per interval and counts the lines that it suppresses. It is safe for concurrent use.
type logLimiter struct {
	every time.Duration

	mu         sync.Mutex
	next       time.Time
	suppressed uint64
}

// allow reports whether to log now, and how many lines were suppressed since the last one.
func (l *logLimiter) allow(now time.Time) (suppressed uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.next) {
		l.suppressed++
		return 0, false
	}
	suppressed = l.suppressed
	l.suppressed = 0
	l.next = now.Add(l.every)
	return suppressed, true
}
