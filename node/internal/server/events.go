package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// errStreamEnd ends a stream in good order. The reader can reconnect and resume.
var errStreamEnd = errors.New("stream ended")

// reconnectMs is how long a browser waits before it reconnects.
const reconnectMs = 1000

// getEvents answers GET /v1/events.
func (s *Server) getEvents(w http.ResponseWriter, r *http.Request) error {
	err := s.streamEvents(w, r)
	if errors.Is(err, errStreamEnd) {
		return nil // the client receives a complete answer
	}
	return err
}

func (s *Server) streamEvents(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	watched, err := parseSwitch(query, "cluster")
	if err != nil {
		return err
	}
	filter, err := parseEventFilter(query)
	if err != nil {
		return err
	}
	last, err := s.startPosition(r, query, filter != nil, watched)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	st := &stream{s: s, w: w, rc: http.NewResponseController(w), last: last, filter: filter}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // proxies must not buffer events
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return nil // a HEAD answer has no body
	}
	// An id without data is no event. It gives a reader that is disconnected before its first block the position to
	// resume at.
	if err := st.write(fmt.Appendf(nil, "%sretry: %d\n\n", idLine(last), reconnectMs)); err != nil {
		return err
	}
	// The first replay has no subscription, which would overflow during a long replay. The second one sends the blocks
	// that became final during the first one. Blocks that come twice are recognised by their height.
	if err := st.replay(ctx, s.backend.Latest(ctx)); err != nil {
		return err
	}
	events := s.backend.Subscribe(ctx)
	var cluster <-chan *api.Cluster // nil unless requested
	if watched {
		cluster = s.backend.WatchCluster(ctx)
	}
	if err := st.replay(ctx, s.backend.Latest(ctx)); err != nil {
		return err
	}
	heartbeat := time.NewTicker(s.cfg.Heartbeat)
	defer heartbeat.Stop()
	wasReady := s.backend.Ready() == nil
	for {
		select {
		case e, open := <-events:
			if !open {
				return errStreamEnd
			}
			if err := st.sendLive(ctx, e); err != nil {
				return err
			}
		case c, open := <-cluster:
			if !open {
				return errStreamEnd
			}
			if err := st.send(api.Event{Cluster: c}); err != nil {
				return err
			}
		case <-heartbeat.C:
			// A node that is cut off gets no more blocks, and its heartbeats would keep the reader from turning to
			// another node. One check is not enough, because each election has a moment without a leader. A reader of
			// the cluster's state stays: it is there to see such trouble.
			ready := s.backend.Ready() == nil
			if !ready && !wasReady && !watched {
				return errStreamEnd
			}
			wasReady = ready
			if err := st.heartbeat(); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-s.closing:
			return errStreamEnd
		}
	}
}

// stream writes events to one reader. Only its handler uses it.
type stream struct {
	s  *Server
	w  http.ResponseWriter
	rc *http.ResponseController
	// last is the latest block that the reader has. Its hash is zero while the reader waits for a future height.
	last api.StreamPosition
	buf  bytes.Buffer
	// written is when something was sent last.
	written time.Time
	// filter is set for a reader that wants only events of the application. Then last is the newest block whose events
	// the reader has, and an event has all that it wants of a block.
	filter *eventFilter
}

// heartbeat shows that the connection works. A reader of rare events also gets the position to resume at.
func (st *stream) heartbeat() error {
	if st.filter != nil {
		return st.write(fmt.Appendf(nil, ": still here\n%s\n", idLine(st.last)))
	}
	return st.write([]byte(": still here\n\n"))
}

// idLine returns the line that gives the reader a position, or "" if the block's hash is not known yet.
func idLine(p api.StreamPosition) string {
	if p.Hash.IsZero() {
		return ""
	}
	return "id: " + p.String() + "\n"
}

// replay sends the blocks above st.last, up to and including height to.
func (st *stream) replay(ctx context.Context, to block.Height) error {
	for st.last.Height < to {
		select {
		case <-st.s.closing:
			return errStreamEnd
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
		// The block is read even if it has no events. That provides the position, and fails if it has been pruned.
		var b *api.BlockEvent
		var app *api.BlockEvents
		if err := st.s.withSlot(ctx, func(ctx context.Context) error {
			f, err := st.s.backend.Final(ctx, st.last.Height+1)
			if err != nil {
				return err
			}
			if b = api.NewBlockEvent(f.Block); st.filter != nil {
				app, err = st.s.appEvents(ctx, f.Block, st.filter)
			}
			return err
		}); err != nil {
			return fmt.Errorf("event of block %d: %w", st.last.Height+1, err)
		}
		if err := st.advance(b, app); err != nil {
			return err
		}
	}
	return nil
}

// advance moves the reader to the next block. app contains the block's events that pass the filter, or is nil.
func (st *stream) advance(b *api.BlockEvent, app *api.BlockEvents) error {
	if !st.last.Hash.IsZero() && b.ParentHash != st.last.Hash {
		// This node has installed a snapshot of a different chain. The reader gets the error when it reconnects.
		return errStreamEnd
	}
	st.last = b.Position()
	switch {
	case st.filter == nil:
		return st.send(api.Event{Block: b})
	case app != nil:
		return st.send(api.Event{App: app})
	case time.Since(st.written) >= st.s.cfg.Heartbeat: // otherwise the reader may give up, and would begin again
		return st.heartbeat()
	}
	return nil
}

// sendLive sends an event of the subscription. It skips a block that the reader has, and sends missing blocks first.
func (st *stream) sendLive(ctx context.Context, e api.Event) error {
	switch {
	case st.filter != nil && e.Block == nil:
		return nil
	case st.filter != nil:
		return st.replay(ctx, e.Block.Height)
	case e.Block == nil:
		return st.send(e)
	case e.Block.Height <= st.last.Height:
		return nil
	}
	if err := st.replay(ctx, e.Block.Height-1); err != nil {
		return err
	}
	return st.advance(e.Block, nil)
}

// send writes one event. The memory for a large one counts for the client until the client has read it. If there is no
// room, the stream ends, and the client resumes it.
func (st *stream) send(e api.Event) error {
	st.buf.Reset()
	if e.App != nil {
		if size := appEventsSize(e.App); size > smallAnswer {
			slot := requestOf(st.w).Hold(st.s.memory, min(int64(size), int64(st.s.cfg.HeldBytes)))
			if slot == nil {
				return errStreamEnd
			}
			defer slot.Release()
			defer func() { st.buf = bytes.Buffer{} }()
			st.buf.Grow(size)
		}
	}
	if e.Block != nil || e.App != nil {
		st.buf.WriteString(idLine(st.last))
	}
	fmt.Fprintf(&st.buf, "event: %s\ndata: ", e.Type())
	enc := json.NewEncoder(&st.buf) // ends the line
	enc.SetEscapeHTML(false)        // the hash of an application's events covers their bytes
	if err := enc.Encode(e.Data()); err != nil {
		return fmt.Errorf("event %s: %w", e.Type(), err)
	}
	st.buf.WriteByte('\n')
	return st.write(st.buf.Bytes())
}

// write sends p without buffering. It fails if the reader does not read in time.
func (st *stream) write(p []byte) error {
	st.written = time.Now()
	resetDeadline(st.w, st.s.cfg.WriteTimeout)
	if _, err := st.w.Write(p); err != nil {
		return fmt.Errorf("write event: %w", err)
	}
	if err := st.rc.Flush(); err != nil {
		return fmt.Errorf("write event: %w", err)
	}
	return nil
}
