package driver

import (
	"net"
	"net/netip"
	"slices"
	"testing"
)

func TestUDPSocket(t *testing.T) {
	for name, c := range map[string]struct{ bind, to, from string }{
		"IPv4":       {"127.0.0.1", "127.0.0.1", "127.0.0.1"},
		"mapped":     {"127.0.0.1", "::ffff:127.0.0.1", "127.0.0.1"},
		"IPv6":       {"::1", "::1", "::1"},
		"zone":       {"::1", "::1%lo", "::1"},
		"dual stack": {"::", "127.0.0.1", "127.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(c.bind)})
			if err != nil {
				t.Skipf("this machine cannot listen on %s: %v", c.bind, err)
			}
			port := udp.LocalAddr().(*net.UDPAddr).AddrPort().Port()
			s, _, err := adoptUDP(udp)
			if err != nil {
				t.Fatal(err)
			}
			received := make(chan string)
			go func() {
				defer close(received)
				for buf := make([]byte, 16); ; {
					n, from, err := s.ReadFromUDPAddrPort(buf)
					if err != nil {
						return
					}
					if from.Addr().Unmap().String() == c.from && from.Port() == port {
						received <- string(buf[:n])
					}
				}
			}()
			to := netip.AddrPortFrom(netip.MustParseAddr(c.to), port)
			// With this many rounds, the reader often has to wait, so a lost wake-up makes the test hang.
			for _, sent := range slices.Repeat([]string{"first", "", "third"}, 100) {
				if _, err := s.WriteToUDPAddrPort([]byte(sent), to); err != nil {
					t.Fatal(err)
				}
				if got := <-received; got != sent {
					t.Errorf("received %q, want %q", got, sent)
				}
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			<-received // Close interrupts the read
			if _, err := s.WriteToUDPAddrPort(nil, to); err == nil {
				t.Error("a write succeeded after Close")
			}
		})
	}
}
