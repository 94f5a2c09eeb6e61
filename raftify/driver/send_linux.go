package driver

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// udpSender sends datagrams without blocking, even while other goroutines are using the socket. It is safe for
// concurrent use, except for Close.
type udpSender struct {
	file *os.File // a duplicate of the socket's file descriptor
	fd   int
	ipv6 bool // whether the socket is an IPv6 socket
}

// newUDPSender returns a sender for a socket.
func newUDPSender(udp *net.UDPConn) (*udpSender, error) {
	f, err := udp.File()
	if err != nil {
		return nil, fmt.Errorf("set up UDP send socket: %w", err)
	}
	s := &udpSender{file: f}
	raw, err := f.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { s.fd = int(fd) })
	}
	if err == nil {
		var family int
		family, err = unix.GetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
		s.ipv6 = family == unix.AF_INET6
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("set up UDP send socket: %w", err), f.Close())
	}
	return s, nil
}

// send sends b without blocking. If ok is false, sender cannot handle the address, and the caller must send through
// package net instead.
func (s *udpSender) send(b []byte, to netip.AddrPort) (ok bool, err error) {
	var sa unix.Sockaddr
	switch {
	case s == nil || to.Addr().Zone() != "" || !s.ipv6 && !to.Addr().Unmap().Is4():
		return false, nil
	case s.ipv6:
		sa = &unix.SockaddrInet6{Port: int(to.Port()), Addr: to.Addr().As16()}
	default:
		sa = &unix.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().Unmap().As4()}
	}
	for {
		err = unix.Sendto(s.fd, b, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, sa)
		if !errors.Is(err, unix.EINTR) {
			return true, err
		}
	}
}

func (s *udpSender) Close() error {
	if s == nil {
		return nil
	}
	return s.file.Close()
}
