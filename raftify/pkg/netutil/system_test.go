//go:build unix

package netutil

import (
	"net"
	"net/netip"
	"testing"
)

// socketProbe is a [syscall.RawConn] that records whether it was used.
type socketProbe struct{ used bool }

func (s *socketProbe) Control(func(uintptr)) error  { s.used = true; return nil }
func (*socketProbe) Read(func(uintptr) bool) error  { return nil }
func (*socketProbe) Write(func(uintptr) bool) error { return nil }

func TestWhenTheSourceIsBound(t *testing.T) {
	for _, tt := range []struct {
		source, to string
		want       bool
	}{
		{"192.0.2.1", "192.0.2.2:7000", true},
		{"::ffff:192.0.2.1", "192.0.2.2:7000", true},
		{"fd00::1", "[fd00::2]:7000", true},
		{"192.0.2.1", "[fd00::2]:7000", false},
		{"fd00::1", "192.0.2.2:7000", false},
		{"0.0.0.0", "192.0.2.2:7000", false},
		{"::", "[fd00::2]:7000", false},
		{"127.0.0.1", "192.0.2.2:7000", false},
		{"192.0.2.1", "127.0.1.1:7000", false},
	} {
		var socket socketProbe
		err := System{Source: netip.MustParseAddr(tt.source)}.bindSource("tcp", tt.to, &socket)
		if err != nil || socket.used != tt.want {
			t.Errorf("from %s to %s: bound is %v, want %v; error: %v", tt.source, tt.to, socket.used, tt.want, err)
		}
	}
}

// This test causes no network traffic, because connecting a UDP socket sends nothing.
func TestDialFromUnassignedAddress(t *testing.T) {
	anywhere := netip.MustParseAddr("192.0.2.1") // a documentation address, which selects the default route
	plain, err := new(net.Dialer).DialContext(t.Context(), "udp", netip.AddrPortFrom(anywhere, 9).String())
	if err != nil {
		t.Skip("needs a default route")
	}
	own := plain.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	if err := plain.Close(); err != nil {
		t.Fatal(err)
	}
	system := System{Source: netip.MustParseAddr("203.0.113.77")}
	conn, err := system.DialContext(t.Context(), "udp", netip.AddrPortFrom(anywhere, 9).String())
	if err != nil {
		t.Fatal(err)
	}
	if got := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(); got != own {
		t.Errorf("the source is %s, want %s", got, own)
	}
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
}
