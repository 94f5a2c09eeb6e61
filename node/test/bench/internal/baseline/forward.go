package baseline

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// A follower forwards each transaction as one frame, which consists of a length, a request ID and the encoded
// transaction. A reply frame consists of a length, the request ID, one of these kinds, and a number or an error
// message. Both sides combine several frames into one write.
const (
	replyDone   = 1 // u64 index
	replyNonce  = 2 // u64 expected nonce
	replyReject = 3 // error message
	replyLost   = 4 // error message; the node is not the leader or has shut down
	maxForward  = 4 << 20
)

var errConnectionLost = errors.New("the connection to the leader was lost")

// stream combines the frames of many goroutines into few writes to one connection.
type stream struct {
	conn   net.Conn
	signal chan struct{}
	done   chan struct{}

	mu  sync.Mutex
	buf []byte
}

func newStream(conn net.Conn) *stream {
	s := &stream{conn: conn, signal: make(chan struct{}, 1), done: make(chan struct{})}
	go s.run()
	return s
}

func (s *stream) send(id uint64, parts ...[]byte) {
	n := 8
	for _, p := range parts {
		n += len(p)
	}
	s.mu.Lock()
	s.buf = binary.BigEndian.AppendUint32(s.buf, uint32(n))
	s.buf = binary.BigEndian.AppendUint64(s.buf, id)
	for _, p := range parts {
		s.buf = append(s.buf, p...)
	}
	s.mu.Unlock()
	select {
	case s.signal <- struct{}{}:
	default:
	}
}

func (s *stream) run() {
	var spare []byte
	for {
		select {
		case <-s.signal:
		case <-s.done:
			return
		}
		s.mu.Lock()
		out := s.buf
		s.buf = spare[:0]
		s.mu.Unlock()
		if _, err := s.conn.Write(out); err != nil {
			_ = s.conn.Close() // this also stops the reader
			return
		}
		spare = out
	}
}

func readFrame(r *bufio.Reader) (uint64, []byte, error) {
	var head [12]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n < 8 || n > maxForward {
		return 0, nil, fmt.Errorf("frame of %d bytes", n)
	}
	body := make([]byte, n-8)
	_, err := io.ReadFull(r, body)
	return binary.BigEndian.Uint64(head[4:]), body, err
}

// forwarder sends transactions to one other node.
type forwarder struct {
	addr string

	mu      sync.Mutex
	out     *stream
	last    uint64
	waiting map[uint64]chan []byte
}

// forward sends data and waits for the reply. It returns errConnectionLost if the outcome is unknown.
func (f *forwarder) forward(ctx context.Context, data []byte) ([]byte, error) {
	f.mu.Lock()
	if f.out == nil {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", f.addr)
		if err != nil {
			f.mu.Unlock()
			return nil, fmt.Errorf("dial the leader: %w", err)
		}
		f.out = newStream(conn)
		f.waiting = map[uint64]chan []byte{}
		go f.read(f.out, conn)
	}
	out := f.out
	f.last++
	id := f.last
	response := make(chan []byte, 1)
	f.waiting[id] = response
	f.mu.Unlock()
	out.send(id, data)
	select {
	case a, ok := <-response:
		if !ok {
			return nil, errConnectionLost
		}
		return a, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (f *forwarder) read(s *stream, conn net.Conn) {
	r := bufio.NewReaderSize(conn, 64<<10)
	for {
		id, body, err := readFrame(r)
		if err != nil {
			break
		}
		f.mu.Lock()
		response := f.waiting[id]
		delete(f.waiting, id)
		f.mu.Unlock()
		if response != nil {
			response <- body
		}
	}
	_ = conn.Close()
	close(s.done)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, response := range f.waiting {
		close(response)
	}
	f.out = nil
	f.waiting = nil
}

// accept serves the connections of other nodes.
func (n *Node) accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go n.serve(conn)
	}
}

func (n *Node) serve(conn net.Conn) {
	out := newStream(conn)
	defer close(out.done)
	defer conn.Close() //nolint:errcheck // all replies were sent or are lost
	r := bufio.NewReaderSize(conn, 64<<10)
	for {
		ids, entries, err := readArrived(r)
		if err != nil {
			return
		}
		txs, errs := n.ledger.parseAll(entries)
		for i, id := range ids {
			if errs[i] != nil {
				out.send(id, []byte{replyReject}, []byte(errs[i].Error()))
				continue
			}
			go func() {
				kind, number, text := n.applyAsLeader(txs[i])
				if text != "" {
					out.send(id, []byte{kind}, []byte(text))
					return
				}
				out.send(id, []byte{kind}, binary.BigEndian.AppendUint64(nil, number))
			}()
		}
	}
}

// readArrived waits for a frame, and returns it with the frames that have already arrived behind it, so that their
// signatures can be verified together.
func readArrived(r *bufio.Reader) (ids []uint64, bodies [][]byte, _ error) {
	for len(ids) == 0 || r.Buffered() > 0 {
		id, body, err := readFrame(r)
		if err != nil {
			return nil, nil, err
		}
		ids = append(ids, id)
		bodies = append(bodies, body)
	}
	return ids, bodies, nil
}
