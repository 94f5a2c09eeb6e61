package simulated

import (
	"errors"
	"io"
	"math/rand/v2"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

// pair is a network of the hosts "a" and "b", without delays.
type pair struct {
	*Network
	a, b *Host
}

func newPair() pair {
	n := NewNetwork(rand.New(rand.NewPCG(1, 1)))
	n.Change("a", "b", func(r *Route) { r.Delay = 0 })
	n.Change("b", "a", func(r *Route) { r.Delay = 0 })
	return pair{n, n.NewHost("a", netip.MustParseAddr("10.0.0.1")), n.NewHost("b", netip.MustParseAddr("10.0.0.2"))}
}

// cutFor cuts the route from a to b, and restores it after d.
func (p pair) cutFor(d time.Duration) {
	p.Change("a", "b", func(r *Route) { r.Cut = true })
	time.AfterFunc(d, func() { p.Change("a", "b", func(r *Route) { r.Cut = false }) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns both ends of a new connection from a to b.
func connect(t *testing.T, p pair) (out, in *conn) {
	t.Helper()
	l, err := p.b.Listen(t.Context(), "tcp", "10.0.0.2:0")
	must(t, err)
	dialed, err := p.a.DialContext(t.Context(), "tcp", l.Addr().String())
	must(t, err)
	accepted, err := l.Accept()
	must(t, err)
	return dialed.(*conn), accepted.(*conn)
}

func writeBytes(t *testing.T, c *conn, size int) {
	t.Helper()
	_, err := c.Write(make([]byte, size))
	must(t, err)
}

// timeRead reads size bytes, and returns how long that took.
func timeRead(t *testing.T, c *conn, size int) time.Duration {
	t.Helper()
	start := time.Now()
	_, err := io.ReadFull(c, make([]byte, size))
	must(t, err)
	return time.Since(start)
}

// wantReadError checks the result of a read that waits for up to a minute.
func wantReadError(t *testing.T, c *conn, want error) {
	t.Helper()
	must(t, c.SetReadDeadline(time.Now().Add(time.Minute)))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
		t.Errorf("read: got %v, want %v", err, want)
	}
}

func TestBackoffAfterCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		for _, c := range []struct{ cut, want time.Duration }{
			{1500 * ms, (200 + 400 + 800 + 1600) * ms},
			{10 * ms, 200 * ms}, // the delivery has reset the timeout
		} {
			p.cutFor(c.cut)
			writeBytes(t, out, 1)
			time.AfterFunc(c.cut+ms, func() { _, _ = out.Write([]byte{0}) }) // must not end the stall
			if got := timeRead(t, in, 2); got != c.want {
				t.Errorf("a cut of %v stalled the stream for %v, want %v", c.cut, got, c.want)
			}
		}
	})
}

func TestLossStallsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		p.Change("a", "b", func(r *Route) { r.Loss = 0.2 })
		counts := map[time.Duration]int{}
		for range 5000 {
			writeBytes(t, out, 1)
			counts[timeRead(t, in, 1)]++
		}
		for stall, want := range map[time.Duration]int{0: 4000, 200 * ms: 800, 600 * ms: 160} {
			if got := counts[stall]; got < want*3/4 || got > want*5/4 {
				t.Errorf("%d writes took %v, want about %d", got, stall, want)
			}
		}
	})
}

func TestLoseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		p.Change("a", "b", func(r *Route) { r.Loss, r.LoseOnce = 0.9, true })
		var longest time.Duration
		for range 10 {
			writeBytes(t, out, 1)
			longest = max(longest, timeRead(t, in, 1))
		}
		if longest != minRetransmitTimeout {
			t.Errorf("the longest stall lasted %v, want %v", longest, minRetransmitTimeout)
		}
	})
}

func TestQueueIsSharedAndBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytesPerSecond, small = 1e6, 1000
		p := newPair()
		bulkOut, bulkIn := connect(t, p)
		out, in := connect(t, p)
		p.Change("a", "b", func(r *Route) { r.Bandwidth = bytesPerSecond })
		writeBytes(t, bulkOut, bytesPerSecond)
		writeBytes(t, out, small)
		first := timeRead(t, in, small)
		if total := first + timeRead(t, bulkIn, bytesPerSecond); first != maxBurst+ms || total != time.Second+ms {
			t.Errorf("the small write took %v, and the large write %v", first, total)
		}
	})
}

func TestAbort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		must(t, errors.Join(out.SetLinger(0), out.Close()))
		wantReadError(t, in, syscall.ECONNRESET)

		// Neither the data nor the reset survives a cut, so the other end stays open until it writes.
		out, in = connect(t, p)
		p.cutFor(time.Second)
		writeBytes(t, out, 1)
		must(t, errors.Join(out.SetLinger(0), out.Close()))
		wantReadError(t, in, os.ErrDeadlineExceeded)
		writeBytes(t, in, 1)
		wantReadError(t, in, syscall.ECONNRESET)
	})
}

func TestPoweredOffHostIsSilentUntilItBoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		p.b.Kill(true)
		must(t, in.Close())
		writeBytes(t, out, 1)
		wantReadError(t, out, os.ErrDeadlineExceeded)
		p.NewHost("b", p.b.ip)
		wantReadError(t, out, syscall.ECONNRESET)
	})
}

func TestDataOnTheWireOutlivesItsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		out, in := connect(t, p)
		p.Change("a", "b", func(r *Route) { r.Delay = 10 * ms })
		writeBytes(t, out, 1)
		p.a.Kill(true)
		if got := timeRead(t, in, 1); got != 10*ms {
			t.Errorf("the data arrived after %v", got)
		}
	})
}
