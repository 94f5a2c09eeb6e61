package simulated

import (
	"sync"
	"time"
)

const (
	// Linux retransmits after the round-trip time plus minRetransmitTimeout. It doubles the timeout with each attempt,
	// up to maxRetransmitTimeout.
	minRetransmitTimeout = 200 * time.Millisecond
	maxRetransmitTimeout = 2 * time.Minute

	// maxBurst limits how much of a route's queue one stream may occupy, measured as transmission time. It stands in
	// for congestion control, which keeps the rest of a large write in the sender's buffer. A heartbeat therefore
	// waits behind a part of each block that other streams are sending, but not behind their whole backlog.
	maxBurst = 20 * time.Millisecond
)

// stream is one direction of a connection. The network's mutex protects all fields.
//
//	Write ──> unsent ──(bandwidth)──> inFlight ──(delay, loss)──> buf ──> Read
//
// The model is harsher than TCP in that every loss costs a timeout, because there is no fast retransmit. It is milder
// in that acknowledgements are never lost, and all segments that are due at the same time count as one packet.
type stream struct {
	n        *Network
	way      direction
	reader   *conn
	unsent   []segment // segments that wait for room in the route's queue
	queued   bool      // a burst is in the route's queue
	inFlight []segment // segments in flight, in order
	buf      []byte    // data that has arrived but not been read
	pending  int       // bytes in unsent, inFlight and buf
	ended    bool      // the writer has closed
	readErr  error
	writeErr error
	changed  *sync.Cond

	timeout      time.Duration // current retransmission timeout; 0 if the last packet arrived
	stalledUntil time.Time     // when the next retransmission arrives
	abandoned    bool          // see [stream.abandon]
}

type segment struct {
	at  time.Time // earliest arrival time
	b   []byte
	end bool
}

func (s *stream) send(b []byte, end bool) {
	s.n.route(s.way).Sent += len(b)
	s.pending += len(b)
	s.unsent = append(s.unsent, segment{b: b, end: end})
	if !s.queued {
		s.transmit()
	}
}

// transmit moves the next burst of unsent data to the route's queue. It runs again when that burst has left the queue.
func (s *stream) transmit() {
	route, departure := s.n.route(s.way), time.Now()
	room := windowBytes
	if route.Bandwidth > 0 {
		room = max(1, int(float64(route.Bandwidth)*maxBurst.Seconds()))
		if route.free.After(departure) {
			departure = route.free
		}
	}
	s.queued = route.Bandwidth > 0 && len(s.unsent) > 0
	for len(s.unsent) > 0 && (room > 0 || s.unsent[0].end) {
		next := s.unsent[0]
		if len(next.b) > room {
			next.b, s.unsent[0].b = next.b[:room], next.b[room:]
		} else {
			s.unsent = s.unsent[1:]
		}
		room -= len(next.b)
		if route.Bandwidth > 0 {
			departure = departure.Add(time.Duration(len(next.b)) * time.Second / time.Duration(route.Bandwidth))
		}
		next.at = departure.Add(s.n.delay(route))
		s.inFlight = append(s.inFlight, next)
		s.after(time.Until(next.at), s.arrive)
	}
	if s.queued {
		route.free = departure
		s.after(time.Until(departure), s.transmit)
	}
}

// after calls f after d, with the network's mutex held.
func (s *stream) after(d time.Duration, f func()) {
	time.AfterFunc(d, func() {
		s.n.mu.Lock()
		defer s.n.mu.Unlock()
		f()
	})
}

// abandon stops sending and retransmitting. Segments that are already on the wire may still arrive.
func (s *stream) abandon() {
	s.abandoned, s.unsent = true, nil
	if s.timeout > 0 {
		s.inFlight = nil
	}
}

// resume schedules delivery of the data that was held back while the sender was frozen.
func (s *stream) resume() {
	if len(s.inFlight) > 0 {
		s.after(s.n.delay(s.n.route(s.way)), s.arrive)
	}
}

// due reports whether the oldest segment in flight has had time to arrive.
func (s *stream) due() bool { return len(s.inFlight) > 0 && !s.inFlight[0].at.After(time.Now()) }

// arrive delivers the segments that are due or, if the packet is lost, schedules a retransmission.
func (s *stream) arrive() {
	if !s.due() || time.Now().Before(s.stalledUntil) || s.reader.peer.h.frozen {
		return
	}
	route := s.n.route(s.way)
	exempt := route.LoseOnce && s.timeout > 0 && !route.Cut
	if poweredOff := s.n.hosts[s.reader.h.ip] == nil; poweredOff || !exempt && s.n.drops(route) {
		s.stall()
		return
	}
	for s.due() {
		next := s.inFlight[0]
		if route.MTU > 0 && len(next.b) > route.MTU {
			break
		}
		if s.reader.closed && !next.end { // the reader's kernel responds with a reset
			if s.reader.sendReset() {
				s.unsent, s.inFlight = nil, nil
			} else {
				s.stall()
			}
			return
		}
		s.inFlight, s.timeout = s.inFlight[1:], 0
		s.buf = append(s.buf, next.b...)
		s.ended = s.ended || next.end
	}
	s.changed.Broadcast()
}

// stall holds back all segments until the next retransmission, or drops them if there will be none.
func (s *stream) stall() {
	if s.abandoned {
		s.inFlight = nil
		return
	}
	roundTrip := s.n.route(s.way).Delay + s.n.route(s.reader.out.way).Delay
	s.timeout = min(max(2*s.timeout, roundTrip+minRetransmitTimeout), maxRetransmitTimeout)
	s.stalledUntil = time.Now().Add(s.timeout)
	s.after(s.timeout, s.arrive)
}
