package server

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// stream writes server-sent events to one subscriber. Only the request's handler goroutine uses it.
type stream struct {
	s  *Server
	w  http.ResponseWriter
	rc *http.ResponseController
	// last is the latest block that the subscriber has received. Its hash is zero while the subscriber is waiting for
	// a future height.
	last api.StreamPosition
	buf  bytes.Buffer
	// flushed is the time of the last flush. While replaying is set, events share flushes, and so system calls.
	flushed   time.Time
	replaying bool
	// filter is set if the subscriber wants only application events. In that case, last is the latest block whose
	// events have been delivered, and each stream event contains all matching events of one block.
	filter  *eventFilter
	watcher *watcher // set once a filtered stream has caught up
}

// sendHeartbeat sends a comment line to show that the connection is alive. On a filtered stream, where events may be
// rare, it also sends the current position so that the subscriber can resume from there.
func (st *stream) sendHeartbeat() error {
	if st.filter != nil {
		return st.write(fmt.Appendf(nil, ": still here\n%s\n", idLine(st.last)))
	}
	return st.write([]byte(": still here\n\n"))
}

// idLine returns the "id:" line for stream position p, or "" if the block's hash is not known yet.
func idLine(p api.StreamPosition) string {
	if p.Hash.IsZero() {
		return ""
	}
	return "id: " + p.String() + "\n"
}

// replay sends the blocks above st.last, up to and including height to.
func (st *stream) replay(ctx context.Context, to block.Height) (err error) {
	if st.last.Height+1 < to {
		st.replaying = true
		defer func() {
			st.replaying = false
			err = cmp.Or(err, st.write(nil)) // even after an error, deliver the blocks before it
		}()
	}
	for st.last.Height < to {
		select {
		case <-st.s.closing:
			return errStreamEnd
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
		b, app, err := st.readNext(ctx)
		if err != nil {
			return fmt.Errorf("event of block %d: %w", st.last.Height+1, err)
		}
		if err := st.advance(b, app); err != nil {
			return err
		}
	}
	return nil
}

// readNext reads the block above st.last. app contains its events that pass the filter, or is nil.
func (st *stream) readNext(ctx context.Context) (b *api.BlockEvent, app *api.BlockEvents, err error) {
	h := st.last.Height + 1
	if st.filter == nil {
		err = st.s.withBlockSlot(ctx, func(ctx context.Context) (err error) {
			if err = st.s.backend.CheckFork(); err == nil {
				b, err = st.s.backend.BlockEvent(ctx, h)
			}
			return err
		})
		return b, nil, err
	}
	err = st.s.withBlock(ctx, h, func(f block.Final) (err error) {
		b = &api.BlockEvent{Height: h, Hash: f.Block.Hash(), ParentHash: f.Block.Header.Parent} // only its position
		app, err = st.s.appEvents(f, st.filter)
		return err
	})
	return b, app, err
}

// followHub sends the events of the blocks that the hub has found for this stream, and skips the other blocks. It does
// nothing if the stream has no watcher.
func (st *stream) followHub(ctx context.Context) error {
	if st.watcher == nil {
		return nil
	}
	u := st.watcher.takeUpdate()
	st.skipTo(u.skip)
	if err := st.replay(ctx, u.through); err != nil {
		return err
	}
	if st.skipTo(u.latest); u.ended {
		return errStreamEnd
	}
	return nil
}

// skipTo moves the stream forward to p, unless it is already beyond p.
func (st *stream) skipTo(p api.StreamPosition) {
	if p.Height > st.last.Height || p.Height == st.last.Height && st.last.Hash.IsZero() {
		st.last = p
	}
}

// advance moves the stream on to block b. app contains the block's events that pass the filter, or is nil.
func (st *stream) advance(b *api.BlockEvent, app *api.BlockEvents) error {
	if !st.last.Hash.IsZero() && b.ParentHash != st.last.Hash {
		// This node has installed a snapshot of a different chain. Close the stream; the subscriber gets
		// chain_replaced when it reconnects.
		return errStreamEnd
	}
	st.last = b.Position()
	switch {
	case st.filter == nil:
		return st.send(api.Event{Block: b})
	case app != nil:
		return st.send(api.Event{App: app})
	// Send heartbeats while skipping blocks without matching events. Otherwise the subscriber could time out and
	// restart the same replay.
	case time.Since(st.flushed) >= st.s.cfg.Heartbeat:
		return st.sendHeartbeat()
	}
	return nil
}

// sendLive sends an event from an unfiltered subscription. It skips blocks that the subscriber has already received,
// and replays any missing blocks first.
func (st *stream) sendLive(ctx context.Context, e api.Event) error {
	switch {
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

// send writes one event. A large event is charged to the client's share of the memory limit until it has been written.
// If no memory is available, the stream is closed, and the client can resume it.
func (st *stream) send(e api.Event) error {
	st.buf.Reset()
	if e.App != nil {
		if size := appEventsSize(e.App); size > maxSmallResponse {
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
	if err := appendJSONLine(&st.buf, e.Data()); err != nil {
		return fmt.Errorf("event %s: %w", e.Type(), err)
	}
	st.buf.WriteByte('\n')
	return st.write(st.buf.Bytes())
}

// write sends p and flushes it, during a replay only once per heartbeat interval. It fails if the subscriber does not
// read it in time.
func (st *stream) write(p []byte) error {
	resetDeadline(st.w, st.s.cfg.WriteTimeout)
	if _, err := st.w.Write(p); err != nil {
		return fmt.Errorf("write event: %w", err)
	}
	if st.replaying && time.Since(st.flushed) < st.s.cfg.Heartbeat {
		return nil
	}
	st.flushed = time.Now()
	if err := st.rc.Flush(); err != nil {
		return fmt.Errorf("write event: %w", err)
	}
	return nil
}
