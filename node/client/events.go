package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// maxEventLine is the maximum length of a line in the event stream, in bytes. One line contains all events of a block,
// which take about 35 MiB as JSON if the block is full of tiny events.
const maxEventLine = 64 << 20

// Events returns an iterator over the cluster's events, which runs until ctx ends or the caller breaks out of the loop.
// Block events start at height from, or at the next block if from is 0. They are delivered in order, exactly once and
// without gaps: when a node's stream breaks or stalls, the client resumes on the next node after the last block. Other
// events come from the node that the client is currently connected to, and are lost during an interruption.
//
// To resume after a restart, store the position of each block that you have processed, and use [Client.EventsAfter].
//
// The iterator retries through outages of any length. It yields an error, and then ends, in these cases:
//   - A recovery or a restore has discarded blocks that the iterator has already passed. The error is a
//     [*ChainReplacedError].
//   - Every node either refuses the stream or is down. The iterator first waits 3 s for the nodes that are down, or 30
//     s if the others have pruned the blocks, which they report as [api.CodeNotFound].
//   - Certificate verification fails on every node, or on most nodes while the others are down for 30 s. The error
//     wraps a [*crypto/tls.CertificateVerificationError]. URLs with the wrong scheme are treated the same way.
func (c *Client) Events(ctx context.Context, from block.Height) iter.Seq2[Event, error] {
	return c.events(ctx, streamStart{from: from}, nil)
}

// EventsAfter is like [Client.Events], but resumes after a position that [api.BlockEvent.Position] has returned.
// Unlike a height, a position reveals whether the chain was replaced while the subscriber was not running.
func (c *Client) EventsAfter(ctx context.Context, after StreamPosition) iter.Seq2[Event, error] {
	return c.events(ctx, streamStart{after: &after}, nil)
}

// ClusterEvents is like [Client.Events] starting at the next block, but also reports the state of all members several
// times a second.
func (c *Client) ClusterEvents(ctx context.Context) iter.Seq2[Event, error] {
	return c.events(ctx, streamStart{}, url.Values{"cluster": {"1"}})
}

// AppFilter selects application events. An event matches if its type is one of Types and it involves Account. An event
// involves the account that signed its transaction, and every account whose key appears as a string in the event's
// fields. An empty Types or Account matches all events.
type AppFilter struct {
	Types   []string
	Account ed25519.PublicKey
}

// AppEvents returns an iterator over the events that the application emitted, with one element for each block that
// contains matching events. It runs until ctx ends or the caller breaks out of the loop. The events start at height
// from, or at the next block if from is 0. They are delivered in order, exactly once and without gaps, even when nodes
// fail.
//
// It yields the same errors as [Client.Events].
func (c *Client) AppEvents(ctx context.Context, from block.Height, f AppFilter) iter.Seq2[*BlockEvents, error] {
	return c.appEvents(ctx, streamStart{from: from}, f)
}

// AppEventsAfter is like [Client.AppEvents], but resumes after a position that [api.BlockEvents.Position] has returned.
func (c *Client) AppEventsAfter(ctx context.Context, after StreamPosition, f AppFilter) iter.Seq2[*BlockEvents, error] {
	return c.appEvents(ctx, streamStart{after: &after}, f)
}

func (c *Client) appEvents(ctx context.Context, start streamStart, f AppFilter) iter.Seq2[*BlockEvents, error] {
	query := url.Values{"app": {"1"}, "type": f.Types}
	if len(f.Account) > 0 {
		query.Set("account", hex.EncodeToString(f.Account))
	}
	return func(yield func(*BlockEvents, error) bool) {
		for e, err := range c.events(ctx, start, query) {
			if (err != nil || e.App != nil) && !yield(e.App, err) {
				return
			}
		}
	}
}

// streamObserverKey is the context key of the function that [WithStreamObserver] sets.
type streamObserverKey struct{}

// WithStreamObserver returns a context for [Client.Events] and its variants, with which the iterator reports the state
// of its connection. It calls observe with nil whenever a stream has started to deliver, and with the cause whenever a
// stream has broken or could not be opened, before it reconnects. observe runs on the iterating goroutine.
func WithStreamObserver(ctx context.Context, observe func(reconnecting error)) context.Context {
	return context.WithValue(ctx, streamObserverKey{}, observe)
}

// errStreamSilent is reported for a stream that has sent no heartbeat in time.
var errStreamSilent = errors.New("the stream is silent: the node is unreachable, or a proxy buffers the response")

// streamStart specifies where a stream starts: after a position if after is set, otherwise at height from. The zero
// value starts at the next block.
type streamStart struct {
	after *StreamPosition
	from  block.Height
}

// events returns an iterator over the stream that query selects. A nil query selects the default stream.
func (c *Client) events(ctx context.Context, start streamStart, query url.Values) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		r := &eventReader{c: c, yield: yield, query: query, from: start.from, observe: func(error) {}}
		if observe, ok := ctx.Value(streamObserverKey{}).(func(error)); ok {
			r.observe = observe
		}
		if start.after != nil {
			r.trail.add(*start.after)
		}
		r.follow(ctx)
	}
}

// shouldGiveUp reports whether the iterator should end with refusal, which one node has kept returning for the duration
// waited. refusing is the number of nodes that currently refuse the stream. The other nodes are down or busy.
func shouldGiveUp(refusal error, waited time.Duration, refusing, nodes int) bool {
	const restartTime = 30 * time.Second
	switch {
	case refusing == nodes:
		return true
	case isTLSError(refusal):
		// one expired certificate must not turn an outage of the other nodes into an error
		return refusing > nodes/2 && waited > restartTime
	case IsCode(refusal, api.CodeNotFound): // the only node that has not pruned the blocks may be restarting
		return waited > restartTime
	}
	return waited > 3*time.Second
}

// follow streams from one node after another until ctx ends, the caller stops iterating, or the nodes refuse the
// stream.
func (r *eventReader) follow(ctx context.Context) {
	urls := r.c.urls
	failures := 0                    // failed attempts since a stream was last opened
	refusedAt := map[int]time.Time{} // when each node started to refuse every attempt
	for node := int(r.c.next.Load()); ctx.Err() == nil; node = (node + 1) % len(urls) {
		const maxDoublings = 5
		triedAt := time.Now()
		r.started = false
		rotation := r.c.rotation.Load()
		err := r.read(ctx, urls[node], r.c.opts.StreamIdleTimeout<<min(failures/len(urls), maxDoublings))
		if r.stopped || ctx.Err() != nil {
			return
		}
		r.c.rotateAddress(rotation, errStreamEnded) // err may be the cancellation of a silent stream
		r.observe(fmt.Errorf("event stream from %s: %w", urls[node], err))
		if r.started {
			failures = 0
			clear(refusedAt)
			// Avoid a busy loop: a node may close every stream immediately, for example if it cannot read the next
			// block.
			wait.Sleep(ctx, max(r.c.backoff(0, err), api.StreamHeartbeat-time.Since(triedAt)))
			continue
		}
		if IsCode(err, api.CodeChainReplaced) {
			// Trust the first node that reports this, because it has caught up with a leader. Trying other nodes could
			// hide the problem: a node that is stuck on the old chain would accept the position forever.
			r.yield(Event{}, r.chainReplacedError(ctx, urls[node], err))
			return
		}
		if classifyError(err) != final && !isTLSError(err) {
			delete(refusedAt, node)
		} else {
			if _, again := refusedAt[node]; !again {
				refusedAt[node] = time.Now()
			}
			if shouldGiveUp(err, time.Since(refusedAt[node]), len(refusedAt), len(urls)) {
				r.yield(Event{}, fmt.Errorf("event stream from %s: %w", urls[node], err))
				return
			}
		}
		if failures++; failures%len(urls) == 0 {
			wait.Sleep(ctx, r.c.backoff(failures/len(urls)-1, err))
		}
	}
}

// errStreamEnded is returned when a node closes a stream cleanly.
var errStreamEnded = errors.New("the node ended the stream")

// eventReader holds the state of one event iterator across reconnections.
type eventReader struct {
	c       *Client
	query   url.Values
	yield   func(Event, error) bool
	observe func(reconnecting error)
	stopped bool         // the caller has stopped iterating
	started bool         // the current connection's node has accepted the stream
	from    block.Height // the first height, or 0 for the next block; used until there is a position
	trail   positionTrail
}

// nextHeight returns the height of the next expected block, or 0 if the stream may start at any block.
func (r *eventReader) nextHeight() block.Height {
	if last, ok := r.trail.last(); ok {
		return last.Height + 1
	}
	return r.from
}

// idleTimeoutReader wraps a stream's body with an idle timer that cancels the request. The timer runs only while Read
// is waiting for the node, so neither a large event nor a slow consumer triggers it.
type idleTimeoutReader struct {
	body    io.Reader
	timer   *time.Timer
	timeout time.Duration
}

func (r *idleTimeoutReader) Read(p []byte) (int, error) {
	r.timer.Reset(r.timeout)
	defer r.timer.Stop()
	return r.body.Read(p)
}

// read reads one node's stream until it breaks or stalls. openTimeout is the timeout for opening the stream. read
// returns nil only if the caller has stopped iterating.
func (r *eventReader) read(ctx context.Context, base string, openTimeout time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(openTimeout, func() { cancel(errStreamSilent) })
	defer timer.Stop()

	// Do not reuse the connection. Behind a load balancer, it would lead back to the node whose stream just failed.
	header := http.Header{"Accept": {"text/event-stream"}, "Connection": {"close"}}
	query := url.Values{}
	maps.Copy(query, r.query)
	if last, ok := r.trail.last(); ok {
		header.Set("Last-Event-ID", last.String())
	} else if r.from > 0 {
		query.Set("from", formatHeight(r.from))
	}
	resp, err := r.c.request(ctx, http.MethodGet, base+"/v1/events?"+query.Encode(), nil, header)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		data, err := io.ReadAll(io.LimitReader(resp.Body, maxSmallResponse))
		if err != nil {
			return err
		}
		return decodeAPIError(resp, data)
	}
	r.started = true
	lines := bufio.NewScanner(&idleTimeoutReader{body: resp.Body, timer: timer, timeout: r.c.opts.StreamIdleTimeout})
	lines.Buffer(nil, maxEventLine)
	var id, typ string
	var data []byte
	for first := true; lines.Scan(); first = false {
		if first {
			r.observe(nil)
		}
		line := lines.Bytes()
		if len(line) == 0 {
			if err := r.dispatch(id, api.EventType(typ), data); err != nil || r.stopped {
				return err
			}
			id = ""
			typ = ""
			data = nil
			continue
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(field) {
		case "": // a comment, which nodes send as their heartbeat
		case "id":
			id = string(value)
		case "event":
			typ = string(value)
		case "data":
			if len(data)+len(value) > maxEventLine {
				return errors.New("event is too large")
			}
			if data != nil {
				data = append(data, '\n')
			}
			data = append(data, value...)
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("events: %w", err)
	}
	return errStreamEnded // an incomplete event is dropped
}

// dispatch handles one server-sent event. It records the stream position, and yields the event to the caller.
func (r *eventReader) dispatch(id string, typ api.EventType, data []byte) error {
	if data == nil { // a heartbeat, or a position without an event
		var p StreamPosition
		if p.UnmarshalText([]byte(id)) != nil {
			return nil //nolint:nilerr // a comment has no id
		}
		// The first position that a node sends is the block just before the start height. After that, only a filtered
		// stream may skip blocks.
		_, known := r.trail.last()
		if next := r.nextHeight(); !known && (next == 0 || p.Height+1 == next) ||
			r.query.Has("app") && p.Height >= next {
			r.trail.add(p)
		}
		return nil
	}
	e, err := api.ParseEvent(typ, data)
	if errors.Is(err, api.ErrUnknownEvent) {
		return nil
	}
	if err != nil {
		return err
	}
	switch next := r.nextHeight(); {
	case e.Block != nil && e.Block.Height < next, e.App != nil && e.App.Height < next:
		return nil
	case e.Block != nil && next > 0 && e.Block.Height > next:
		return fmt.Errorf("gap in the stream: block %d after block %d", e.Block.Height, next-1)
	case e.Block != nil:
		r.trail.add(e.Block.Position())
	case e.App != nil:
		r.trail.add(e.App.Position())
	}
	r.stopped = !r.yield(e, nil)
	return nil
}
