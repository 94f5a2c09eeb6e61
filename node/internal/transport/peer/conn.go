package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// errReplaced closes a connection after the peer has opened a newer one with the same role.
var errReplaced = errors.New("replaced by a newer connection")

// frameConn is an authenticated connection that carries frames in both directions. It has a reader (the goroutine that
// calls run), a writer with a bounded queue, and pings, with which each side detects that the other one is gone.
type frameConn struct {
	conn  *tls.Conn
	raw   net.Conn
	in    *frameReader
	limit *idleReader
	out   *queue
	idle  time.Duration
	count *counters

	socket *nonblockingConn // the connection below conn; nil if it does not support writes without waiting
	// writeMu is held while writing, by the writer or by a sender that writes directly. It guards the fields below.
	writeMu        sync.Mutex
	writerRunning  bool   // the writer has started
	wroteSincePing bool   // something was written since the last ping tick
	scratch        []byte // buffer of send

	once  sync.Once
	done  chan struct{} // closed by close
	cause error         // set before done is closed
}

// idleReader ends a read after a time between idle and 1.25 idle without data. With idle = 0 it does not change the
// deadline.
type idleReader struct {
	conn     net.Conn
	idle     time.Duration
	deadline time.Time
	asked    atomic.Int64 // Unix nanoseconds of the newest call; inside a frame, when the last bytes came
}

func (r *idleReader) Read(p []byte) (int, error) {
	if r.idle > 0 {
		now := time.Now()
		r.asked.Store(now.UnixNano())
		// Setting a deadline is expensive, so it is set less often than data arrives.
		if now.Add(r.idle).After(r.deadline) {
			r.deadline = now.Add(r.idle + r.idle/4)
			if err := r.conn.SetReadDeadline(r.deadline); err != nil {
				return 0, err
			}
		}
	}
	return r.conn.Read(p)
}

// newFrameConn returns a frameConn on a connection after the TLS handshake. Until finishGreeting is called, it reads
// only short frames and uses the deadline that conn has.
func newFrameConn(cfg *Config, count *counters, raw net.Conn, conn *tls.Conn) *frameConn {
	limit := &idleReader{conn: conn}
	socket, _ := conn.NetConn().(*nonblockingConn)
	return &frameConn{
		conn: conn, raw: raw, socket: socket,
		in:    newFrameReader(limit, maxGreetBytes),
		limit: limit,
		out:   newQueue(cfg.QueueBytes, cfg.QueueFrames),
		idle:  cfg.IdleTimeout,
		count: count,
		done:  make(chan struct{}),
	}
}

// writeGreeting writes one frame of the greeting without the queue.
func (fc *frameConn) writeGreeting(c class, body []byte) error {
	f := newFrame(c, body)
	whole := append(append(make([]byte, 0, f.size()), f.head[:f.headLen]...), body...)
	if _, err := fc.conn.Write(whole); err != nil {
		return err
	}
	fc.countWritten(&f)
	return nil
}

// next reads and counts one frame.
func (fc *frameConn) next() (class, []byte, error) {
	c, body, err := fc.in.next()
	if err != nil {
		return 0, nil, err
	}
	fc.count.framesIn.Add(1)
	fc.count.bytesIn.Add(uint64(lengthBytes + 1 + len(body)))
	return c, body, nil
}

// arriving reports whether a long frame is partly read, and has grown within a second. fc may be nil.
func (fc *frameConn) arriving() bool {
	return fc != nil && fc.in.inLong.Load() && time.Since(time.Unix(0, fc.limit.asked.Load())).Abs() < time.Second
}

func (fc *frameConn) countWritten(f *frame) {
	fc.count.framesOut.Add(1)
	fc.count.bytesOut.Add(uint64(f.size()))
}

// finishGreeting allows frames of full length and replaces the handshake's deadline by the idle timeout.
func (fc *frameConn) finishGreeting(maxFrameBytes int) error {
	fc.in.max = maxFrameBytes
	fc.limit.idle = fc.idle
	return fc.conn.SetDeadline(time.Time{})
}

// run transfers frames until the connection ends, and returns the cause. It calls onFrame for every frame except pings,
// one at a time and in order. An error of onFrame ends the connection. While onFrame blocks, run reads nothing more but
// still sends pings, so the peer does not take this node for dead.
func (fc *frameConn) run(onFrame func(class, []byte) error) error {
	var writer sync.WaitGroup
	writer.Go(fc.writeLoop)
	fc.close(fc.readLoop(onFrame))
	writer.Wait()
	if _, ok := errors.AsType[protocolError](fc.cause); ok {
		fc.count.protocolError.Add(1)
	}
	return fc.cause
}

func (fc *frameConn) readLoop(onFrame func(class, []byte) error) error {
	for {
		c, body, err := fc.next()
		if err != nil {
			return err
		}
		if c == classPing {
			if len(body) != 0 {
				return protocolError("ping with a body")
			}
			continue
		}
		if err := onFrame(c, body); err != nil {
			return err
		}
	}
}

// maxInlineBytes is the longest frame that a sender writes directly. It fits into one TLS record.
const maxInlineBytes = 16 << 10

// send queues f. If nothing is waiting, it writes f directly, because waking the writer costs more than writing a short
// frame. It never blocks: the writer sends what the socket does not accept immediately. The errors are those of the
// queue.
func (fc *frameConn) send(f frame) error {
	if f.size() > maxInlineBytes || !fc.writeMu.TryLock() {
		return fc.out.push(f)
	}
	defer fc.writeMu.Unlock()
	if !fc.writerRunning || fc.socket == nil || fc.socket.hasUnsent() {
		return fc.out.push(f)
	}
	if alone, err := fc.out.tryBypass(&f); err != nil || !alone {
		return err
	}
	fc.scratch = append(append(fc.scratch[:0], f.head[:f.headLen]...), f.payload...)
	fc.socket.nonblocking.Store(true)
	_, err := fc.conn.Write(fc.scratch)
	fc.socket.nonblocking.Store(false)
	fc.countWritten(&f)
	fc.out.release(&f)
	fc.wroteSincePing = true
	switch {
	case err != nil:
		fc.close(err) // the frame is lost with the connection
	case fc.socket.hasUnsent():
		fc.out.signal()
	}
	return nil
}

// sendWait is like send, but waits for room in the queue until ctx ends.
func (fc *frameConn) sendWait(ctx context.Context, f frame) error {
	if err := fc.send(f); !errors.Is(err, ErrQueueFull) {
		return err
	}
	return fc.out.pushWait(ctx, f)
}

// writeLoop writes the queued frames. It combines many frames into one write and flushes when the queue is empty.
func (fc *frameConn) writeLoop() {
	ping := time.NewTicker(max(fc.idle/3, time.Millisecond))
	defer ping.Stop()
	buffered := bufio.NewWriterSize(fc.conn, 32<<10)
	var batch []frame
	for {
		var err error
		if batch, err = fc.writeQueued(buffered, batch); err != nil {
			fc.close(err)
			return
		}
		select {
		case <-fc.out.wake:
		case <-ping.C:
			if fc.idleSincePing() {
				_ = fc.out.push(newFrame(classPing, nil)) // with a full queue no ping is needed
			}
		case <-fc.done:
			return
		}
	}
}

// writeQueued writes and flushes until the queue is empty. batch is a buffer, which the caller passes in again.
func (fc *frameConn) writeQueued(buffered *bufio.Writer, batch []frame) ([]frame, error) {
	fc.writeMu.Lock()
	defer fc.writeMu.Unlock()
	fc.writerRunning = true
	for {
		if batch = fc.out.take(batch); len(batch) == 0 {
			break
		}
		fc.wroteSincePing = true
		for i := range batch {
			f := &batch[i]
			if err := f.writeTo(buffered); err != nil {
				return batch, err
			}
			fc.countWritten(f)
			fc.out.release(f)
			f.payload = nil // releases the payload; the array is reused
		}
	}
	if err := buffered.Flush(); err != nil || fc.socket == nil {
		return batch, err
	}
	return batch, fc.socket.flush()
}

// idleSincePing reports whether nothing was written since the last call.
func (fc *frameConn) idleSincePing() bool {
	fc.writeMu.Lock()
	defer fc.writeMu.Unlock()
	was := fc.wroteSincePing
	fc.wroteSincePing = false
	return !was
}

// close closes the connection. Only the first cause is kept. It does not block and sends no TLS close message, which is
// not needed because every frame has a length.
func (fc *frameConn) close(cause error) {
	fc.once.Do(func() {
		fc.cause = cause
		close(fc.done)
		_ = fc.raw.Close()
		fc.count.drops.Add(uint64(fc.out.close()))
	})
}

func (fc *frameConn) closed() bool {
	select {
	case <-fc.done:
		return true
	default:
		return false
	}
}
