package peer

import (
	"bytes"
	"io"
	"net"
	"testing"
)

// tcpPair returns both ends of a TCP connection.
func tcpPair(t *testing.T) (net.Conn, net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // a test's port
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()                              //nolint:errcheck // only needed for one Accept
	a, err := net.Dial("tcp", ln.Addr().String()) //nolint:noctx // to the listener above
	if err != nil {
		t.Fatal(err)
	}
	b, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	return a, b
}

// Nonblocking writes never wait, even if the other side reads nothing. No data is lost or reordered.
func TestNonblockingWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	a, b := tcpPair(t)
	o := newNonblockingConn(a)
	var want bytes.Buffer
	pattern := make([]byte, 256+1<<20)
	for i := range pattern {
		pattern[i] = byte(i)
	}
	write := func(n int, hurry bool) {
		t.Helper()
		at := want.Len() % 256
		p := pattern[at : at+n]
		want.Write(p)
		o.nonblocking.Store(hurry)
		if got, err := o.Write(p); got != n || err != nil {
			t.Fatalf("%d of %d bytes: %v", got, n, err)
		}
	}
	write(10, false)
	write(10, true)
	if o.hasUnsent() {
		t.Error("an empty socket did not take 10 bytes")
	}
	for range 64 { // more than all socket buffers
		write(1<<20, true)
	}
	if !o.hasUnsent() {
		t.Fatal("64 MiB went into the socket")
	}
	write(3, true)
	const last = 7
	total := want.Len() + last // copied: the buffer is reused
	got := make(chan []byte, 1)
	go func() {
		p := make([]byte, total)
		n, err := io.ReadFull(b, p)
		if err != nil {
			t.Errorf("%d bytes, then %v", n, err)
		}
		got <- p
	}()
	if err := o.flush(); err != nil || o.hasUnsent() {
		t.Fatalf("flush: %v, left %v", err, o.hasUnsent())
	}
	write(last, false)
	if p := <-got; !bytes.Equal(p, want.Bytes()) {
		t.Error("what arrived is not what was written")
	}
}

func TestNonblockingWriteOnLostConnection(t *testing.T) {
	a, _ := tcpPair(t)
	o := newNonblockingConn(a)
	o.nonblocking.Store(true)
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := o.Write([]byte("x")); err == nil {
		t.Error("no error")
	}
}
