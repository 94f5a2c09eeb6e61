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
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

// maxEventLine bounds a line of the event stream in bytes.
const maxEventLine = 16 << 20

// Events returns the events of the cluster until ctx or the loop ends. Blocks start at height from, or with the next
// block if from is 0. They come in order, once and without gaps. When the stream of a node breaks or is silent, the
// client continues with the next node after the last block. Other events are those of the current node, and are lost
// during an interruption.
//
// The sequence yields an error, and then ends, only if each node refuses the stream or is down. It waits 3 s for those
// that are down, and 30 s if the others have pruned the blocks.
func (c *Client) Events(ctx context.Context, from block.Height) iter.Seq2[Event, error] {
	return c.events(ctx, from, "")
}

// ClusterEvents is [Client.Events] from the next block on, and with the state of all members several times a second.
func (c *Client) ClusterEvents(ctx context.Context) iter.Seq2[Event, error] {
	return c.events(ctx, 0, "?cluster=1")
}

// AppFilter selects events of the application: those of any of the types that concern the account. An event concerns
// the account that signed its transaction, and each account whose key is a string in its fields. A zero field selects
// all.
type AppFilter struct {
	Types   []string
	Account ed25519.PublicKey
}

// AppEvents returns the events that the application emitted, with one element for each block that has any, until ctx or
// the loop ends. They start at height from, or with the next block if from is 0, and come in order, once and without
// gaps, whatever nodes fail.
//
// The errors are those of [Client.Events].
func (c *Client) AppEvents(ctx context.Context, from block.Height, f AppFilter) iter.Seq2[*BlockEvents, error] {
	query := url.Values{"app": {"1"}, "type": f.Types}
	if len(f.Account) > 0 {
		query.Set("account", hex.EncodeToString(f.Account))
	}
	return func(yield func(*BlockEvents, error) bool) {
		for e, err := range c.events(ctx, from, "?"+query.Encode()) {
			if (err != nil || e.App != nil) && !yield(e.App, err) {
				return
			}
		}
	}
}

// events reads the stream with a query, "" for the events of the cluster.
func (c *Client) events(ctx context.Context, from block.Height, query string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		r := &eventReader{c: c, yield: yield, query: query}
		if from > 0 {
			r.setPosition(from - 1)
		}
		r.follow(ctx)
	}
}

// refusalPatience returns how long a sequence waits for the nodes that are down or busy, while another one refuses it.
func refusalPatience(refusal error) time.Duration {
	if IsCode(refusal, api.CodeNotFound) {
		return 30 * time.Second // the only node that has not pruned the blocks may be restarting
	}
	return 3 * time.Second
}

// follow reads the stream of one node after the other, until ctx or the loop ends, or the nodes refuse it.
func (r *eventReader) follow(ctx context.Context) {
	urls := r.c.urls
	failures := 0                    // attempts since a node last began a stream
	refusedAt := map[int]time.Time{} // by node, since when it has refused each attempt
	for node := int(r.c.next.Load()); ctx.Err() == nil; node = (node + 1) % len(urls) {
		const mostDoublings = 5
		triedAt := time.Now()
		r.began = false
		rotation := r.c.rotation.Load()
		err := r.read(ctx, urls[node], r.c.opts.StreamSilence<<min(failures/len(urls), mostDoublings))
		if r.stopped || ctx.Err() != nil {
			return
		}
		r.c.leaveAddress(rotation, errStreamEnded) // err may be the cancellation of a silent stream
		if r.began {
			failures = 0
			clear(refusedAt)
			// A node may end each stream at once, for example because it cannot read the next block.
			wait.Sleep(ctx, max(r.c.backoff(0, err), api.StreamHeartbeat-time.Since(triedAt)))
			continue
		}
		if classify(err) != final {
			delete(refusedAt, node)
		} else {
			if _, again := refusedAt[node]; !again {
				refusedAt[node] = time.Now()
			}
			if len(refusedAt) == len(urls) || time.Since(refusedAt[node]) > refusalPatience(err) {
				r.yield(Event{}, fmt.Errorf("events of %s: %w", urls[node], err))
				return
			}
		}
		if failures++; failures%len(urls) == 0 {
			wait.Sleep(ctx, r.c.backoff(failures/len(urls)-1, err))
		}
	}
}

// errStreamEnded is returned when a node ends a stream in good order.
var errStreamEnded = errors.New("the node ended the stream")

// eventReader reads one sequence of events over several connections.
type eventReader struct {
	c             *Client
	query         string
	yield         func(Event, error) bool
	stopped       bool         // the loop has ended
	began         bool         // the node of this connection has answered with a stream
	positionKnown bool         // last is valid; otherwise the sequence starts with the next block
	last          block.Height // last yielded block, or the one before the first
}

func (r *eventReader) setPosition(last block.Height) { r.positionKnown, r.last = true, last }

// watchedBody is the body of a stream whose request is cancelled by a timer. The timer runs only while the client waits
// for the node, so neither a large event nor a slow loop of the caller counts as silence.
type watchedBody struct {
	body    io.Reader
	timer   *time.Timer
	silence time.Duration
}

func (w *watchedBody) Read(p []byte) (int, error) {
	w.timer.Reset(w.silence)
	defer w.timer.Stop()
	return w.body.Read(p)
}

// read reads the stream of one node until it breaks or is silent. patience is the time that the node gets to begin the
// stream. read returns nil only if the loop has ended.
func (r *eventReader) read(ctx context.Context, base string, patience time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(patience, cancel)
	defer timer.Stop()

	// The connection is not used again. Behind a balancer it would lead back to the node whose stream has failed.
	header := http.Header{"Accept": {"text/event-stream"}, "Connection": {"close"}}
	if r.positionKnown {
		header.Set("Last-Event-ID", formatHeight(r.last))
	}
	resp, err := r.c.request(ctx, http.MethodGet, base+"/v1/events"+r.query, nil, header)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		data, err := io.ReadAll(io.LimitReader(resp.Body, smallAnswerBytes))
		if err != nil {
			return err
		}
		return apiError(resp, data)
	}
	r.began = true
	lines := bufio.NewScanner(&watchedBody{body: resp.Body, timer: timer, silence: r.c.opts.StreamSilence})
	lines.Buffer(nil, maxEventLine)
	var id, typ string
	var data []byte
	for lines.Scan() {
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

// dispatch yields one event of the stream.
func (r *eventReader) dispatch(id string, typ api.EventType, data []byte) error {
	if data == nil { // a comment or a position
		h, err := strconv.ParseUint(id, 10, 64)
		if err == nil && (!r.positionKnown || r.query != "" && block.Height(h) > r.last) {
			r.setPosition(block.Height(h))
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
	if e.Block != nil {
		if r.positionKnown && e.Block.Height <= r.last {
			return nil
		}
		if r.positionKnown && e.Block.Height != r.last+1 {
			return fmt.Errorf("gap in the stream: block %d after block %d", e.Block.Height, r.last)
		}
		r.setPosition(e.Block.Height)
	}
	if e.App != nil {
		if r.positionKnown && e.App.Height <= r.last {
			return nil
		}
		r.setPosition(e.App.Height)
	}
	r.stopped = !r.yield(e, nil)
	return nil
}
