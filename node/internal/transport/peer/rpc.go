package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
)

// Request sends a request to a peer and returns the answer. It waits while the rpc connection is being made, while
// MaxRequests requests are running, and while the queue is full. It does not copy the payload, which must not change
// until Request returns, and never after an early return because of ctx.
//
// After ErrUnknownPeer, ErrNotConnected, ErrTooLarge and ErrClosed the peer has not received the request. After
// ErrInterrupted and ctx's error the peer may have executed it. A *RemoteError is the error of the peer's handler. When
// ctx ends, the ctx of the peer's handler ends soon after.
func (l *Link) Request(ctx context.Context, to string, kind byte, payload []byte) ([]byte, error) {
	answer, err := l.request(ctx, to, kind, payload)
	if err != nil {
		if _, ok := errors.AsType[*RemoteError](err); ok {
			return nil, err // it contains the peer's id
		}
		return nil, fmt.Errorf("request to %s: %w", to, err)
	}
	return answer, nil
}

func (l *Link) request(ctx context.Context, to string, kind byte, payload []byte) ([]byte, error) {
	r, err := l.remote(to, payload)
	if err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	for {
		stream, rpc, changed := r.outgoing()
		if rpc != nil {
			return rpc.call(ctx, kind, payload)
		}
		if stream == nil {
			return nil, ErrNotConnected
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-r.ctx.Done():
			return nil, ErrNotConnected
		}
	}
}

type result struct {
	payload []byte
	err     error
}

// rpcClient matches answers to requests on one outgoing rpc connection.
type rpcClient struct {
	w     *frameConn
	peer  string
	slots chan struct{} // one element for each running request

	mu      sync.Mutex
	last    uint64
	pending map[uint64]chan result // buffered, one result each
}

func newRPCClient(w *frameConn, peer string, maxRequests int) *rpcClient {
	return &rpcClient{
		w: w, peer: peer,
		slots:   make(chan struct{}, maxRequests),
		pending: make(map[uint64]chan result),
	}
}

func (c *rpcClient) call(ctx context.Context, kind byte, payload []byte) ([]byte, error) {
	select {
	case c.slots <- struct{}{}:
	case <-c.w.done:
		return nil, ErrNotConnected
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-c.slots }()

	id, answer := c.addPending()
	defer c.removePending(id)
	if err := c.w.sendWait(ctx, requestFrame(id, kind, payload)); err != nil {
		return nil, err
	}
	select {
	case a := <-answer:
		return a.payload, a.err
	case <-ctx.Done():
		// If the queue is full, the peer finishes a request that nobody waits for.
		_ = c.w.out.push(answerFrame(classCancel, id, nil))
		return nil, ctx.Err()
	case <-c.w.done:
	}
	select {
	case a := <-answer: // the answer may have arrived just before the end
		return a.payload, a.err
	default:
		return nil, ErrInterrupted
	}
}

func (c *rpcClient) addPending() (uint64, <-chan result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	answer := make(chan result, 1)
	c.pending[c.last] = answer
	return c.last, answer
}

func (c *rpcClient) removePending(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pending, id)
}

// onFrame delivers an answer. It drops answers to cancelled requests.
func (c *rpcClient) onFrame(cl class, body []byte) error {
	if cl != classResponse && cl != classFailure {
		return protocolError(fmt.Sprintf("unexpected frame of class %d instead of an answer", cl))
	}
	id, rest, err := cutID(body)
	if err != nil {
		return err
	}
	c.mu.Lock()
	answer := c.pending[id]
	delete(c.pending, id)
	c.mu.Unlock()
	if answer == nil {
		return nil
	}
	if cl == classFailure {
		answer <- result{err: &RemoteError{Peer: c.peer, Text: cleanText(string(rest))}}
	} else {
		answer <- result{payload: rest}
	}
	return nil
}

// rpcServer executes the requests of one incoming rpc connection.
type rpcServer struct {
	l   *Link
	r   *remote
	w   *frameConn
	ctx context.Context // ends with the connection

	handlers sync.WaitGroup
	mu       sync.Mutex
	running  map[uint64]context.CancelFunc
}

func (l *Link) serveRequests(r *remote, w *frameConn) error {
	ctx, cancel := context.WithCancel(r.ctx)
	s := &rpcServer{l: l, r: r, w: w, ctx: ctx, running: make(map[uint64]context.CancelFunc)}
	err := w.run(s.onFrame)
	cancel()
	s.handlers.Wait()
	return err
}

// onFrame starts or cancels a request. It blocks while MaxRequests requests of the peer are running. The client never
// sends more than that, so this does not delay its cancellations.
func (s *rpcServer) onFrame(c class, body []byte) error {
	id, rest, err := cutID(body)
	if err != nil {
		return err
	}
	switch c {
	case classCancel:
		s.mu.Lock()
		defer s.mu.Unlock()
		if cancel := s.running[id]; cancel != nil {
			cancel()
		}
		return nil
	case classRequest:
		kind, payload, err := cutKind(rest)
		if err != nil {
			return err
		}
		return s.start(id, kind, payload)
	default:
		return protocolError(fmt.Sprintf("frame of class %d on an rpc connection", c))
	}
}

func (s *rpcServer) start(id uint64, kind byte, payload []byte) error {
	select {
	case s.r.slots.requests <- struct{}{}:
	case <-s.w.done:
		return s.w.cause
	}
	// The removal of a peer ends its running requests. That frees their slots before the connection is closed.
	if s.r.ctx.Err() != nil {
		<-s.r.slots.requests
		return ErrClosed
	}
	ctx, cancel := context.WithCancel(s.ctx)
	s.mu.Lock()
	_, twice := s.running[id]
	if !twice {
		s.running[id] = cancel
	}
	s.mu.Unlock()
	if twice {
		cancel()
		<-s.r.slots.requests
		return protocolError("duplicate request id")
	}
	s.handlers.Go(func() {
		defer func() { <-s.r.slots.requests }()
		answer, err := s.l.h.HandleRequest(ctx, s.r.id, kind, payload)
		gaveUp := ctx.Err() != nil
		s.mu.Lock()
		delete(s.running, id)
		s.mu.Unlock()
		cancel()
		if gaveUp {
			return
		}
		s.answer(id, answer, err)
	})
	return nil
}

// answer queues an answer. It waits for room in the queue until the connection ends.
func (s *rpcServer) answer(id uint64, payload []byte, err error) {
	if longest := s.l.cfg.MaxPayloadBytes(); err == nil && len(payload) > longest {
		err = fmt.Errorf("answer of %d bytes, at most %d are allowed: %w", len(payload), longest, ErrTooLarge)
	}
	f := answerFrame(classResponse, id, payload)
	if err != nil {
		f = answerFrame(classFailure, id, []byte(cleanText(err.Error())))
	}
	_ = s.w.sendWait(s.ctx, f) // fails only if the connection has ended
}

// cleanText shortens a text from or for another node and makes it valid UTF-8.
func cleanText(s string) string {
	if len(s) > maxErrorBytes {
		s = s[:maxErrorBytes]
	}
	return strings.ToValidUTF8(s, "")
}
