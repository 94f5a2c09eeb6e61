package statesync

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
)

// serveEvents answers with the newest events below a height.
func (s *Server) serveEvents(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	below, err := strconv.ParseUint(r.URL.Query().Get("below"), 10, 64)
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "below: not a height")
	}
	e, err := s.cfg.Store.EventsBelow(block.Height(below))
	if err != nil {
		return reply{}, err
	}
	if e == nil {
		return reply{}, statusErrorf(http.StatusNotFound, "no events below block %d", below)
	}
	buf = binary.BigEndian.AppendUint64(buf, uint64(e.Height))
	return reply{body: append(buf, e.Encode()...), compressible: true}, nil
}

// EventsBelow returns the newest events below a height that the peer with this name has. It does not verify them: the
// caller compares their hash with that in the state, or in the next events.
func (c *Client) EventsBelow(ctx context.Context, peer string, below block.Height) (e *block.Events, err error) {
	err = c.askInTurn(ctx, []string{peer}, func(ctx context.Context, s *source) error {
		a, err := s.request(ctx, pathEvents, url.Values{"below": {fmt.Sprint(uint64(below))}}, "", maxEventsBytes)
		if err != nil {
			return err
		}
		defer a.Close()
		body, err := readAtMost(a, maxEventsBytes)
		if err != nil {
			return readError("read events: %w", err)
		}
		if len(body) < 8 {
			return protocolViolation("events of %d bytes", len(body))
		}
		if e, err = block.DecodeEvents(block.Height(binary.BigEndian.Uint64(body)), body[8:]); err != nil {
			return protocolViolation("events: %w", err)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("fetch events below block %d: %w", below, err)
	}
	return e, nil
}
