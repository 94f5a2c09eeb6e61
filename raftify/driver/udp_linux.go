package driver

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// udpSocket is a [DatagramConn] whose writes never block: they fail if the send buffer is full. It is safe for
// concurrent use. It also avoids two thread wake-ups that package net causes for every heartbeat:
//
//   - An ordinary system call wakes the runtime's monitor thread, which then polls every 20 µs in case the call blocks.
//     Our calls never block, so we use raw system calls.
//   - The runtime's poller also watches sockets for writability, which Linux signals after each sent datagram. Instead
//     of the socket, we give it an epoll instance that watches only for incoming datagrams.
type udpSocket struct {
	socket, epoll *os.File
	// These keep the descriptors open while a call uses them.
	rawSocket, rawEpoll syscall.RawConn
	ipv6                bool // whether the socket is an IPv6 socket
}

// adoptUDP takes over the socket of udp, and reports whether writes to the result never block. It closes udp, even if
// it fails.
func adoptUDP(udp *net.UDPConn) (_ DatagramConn, nonblocking bool, err error) {
	s := &udpSocket{}
	raw, err := udp.SyscallConn()
	var openErr error
	if err == nil {
		err = raw.Control(func(fd uintptr) { openErr = s.open(fd) })
	}
	if err := errors.Join(err, openErr, udp.Close()); err != nil {
		_ = s.Close() // fails for the files that were not opened
		return nil, false, fmt.Errorf("set up UDP socket: %w", err)
	}
	return s, true, nil
}

// open duplicates a socket's descriptor and creates the epoll instance. os.NewFile adds a descriptor to the runtime's
// poller only if it is in non-blocking mode, so the socket uses blocking mode, and each call passes MSG_DONTWAIT.
func (s *udpSocket) open(original uintptr) error {
	family, err := unix.GetsockoptInt(int(original), unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	s.ipv6 = family == unix.AF_INET6
	socket, err := unix.FcntlInt(original, unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if s.socket, s.rawSocket, err = wrapDescriptor(socket, "udp", false); err != nil {
		return err
	}
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	if s.epoll, s.rawEpoll, err = wrapDescriptor(epoll, "epoll", true); err != nil {
		return err
	}
	return unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, socket, &unix.EpollEvent{Events: unix.EPOLLIN})
}

// wrapDescriptor sets the mode of fd, and returns a file that owns it, even if there is an error.
func wrapDescriptor(fd int, name string, nonblocking bool) (*os.File, syscall.RawConn, error) {
	modeErr := unix.SetNonblock(fd, nonblocking)
	f := os.NewFile(uintptr(fd), name)
	raw, err := f.SyscallConn()
	return f, raw, errors.Join(modeErr, err)
}

// WriteToUDPAddrPort implements [DatagramConn].
func (s *udpSocket) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	var sendErr error
	err := s.rawSocket.Control(func(fd uintptr) { sendErr = s.send(fd, b, to) })
	if err := errors.Join(err, sendErr); err != nil {
		// memberlist counts a probe as failed only if the error has this form.
		return 0, &net.OpError{Op: "write", Net: "udp", Addr: net.UDPAddrFromAddrPort(to), Err: err}
	}
	return len(b), nil
}

func (s *udpSocket) send(fd uintptr, b []byte, to netip.AddrPort) error {
	if !to.IsValid() || !s.ipv6 && !to.Addr().Unmap().Is4() {
		return unix.EAFNOSUPPORT
	}
	var sa sockaddrBuffer
	size := sa.set(to, s.ipv6)
	if zone := to.Addr().Zone(); zone != "" {
		binary.NativeEndian.PutUint32(sa[scopeOffset:], interfaceIndex(fd, zone))
	}
	_, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))),
		uintptr(len(b)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, uintptr(unsafe.Pointer(&sa)), size)
	if errno != 0 {
		return errno
	}
	return nil
}

// interfaceIndex resolves an IPv6 zone, which is an interface's name or index. It returns 0 for an unknown name.
func interfaceIndex(socket uintptr, zone string) uint32 {
	if req, err := unix.NewIfreq(zone); err == nil && unix.IoctlIfreq(int(socket), unix.SIOCGIFINDEX, req) == nil {
		return req.Uint32()
	}
	index, _ := strconv.ParseUint(zone, 10, 32)
	return uint32(index)
}

// ReadFromUDPAddrPort implements [DatagramConn]. It blocks until a datagram arrives or the socket is closed.
func (s *udpSocket) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	r := receiveCall{buf: b}
	receive := r.run
	err := s.rawEpoll.Read(func(epoll uintptr) bool {
		for {
			if err := s.rawSocket.Control(receive); err != nil {
				r.err = err
			}
			if !errors.Is(r.err, unix.EAGAIN) {
				return true
			}
			if !hasEvents(epoll) {
				return false
			}
		}
	})
	if err := cmp.Or(err, r.err); err != nil {
		return 0, netip.AddrPort{}, fmt.Errorf("receive datagram: %w", err)
	}
	return r.size, r.from.addrPort(), nil
}

// hasEvents polls an epoll instance without blocking. The runtime's poller is edge-triggered, so a reader may wait only
// after this has returned false. Otherwise gVisor considers the instance still ready, and never signals it again.
func hasEvents(epoll uintptr) bool {
	var event unix.EpollEvent
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, epoll, uintptr(unsafe.Pointer(&event)), 1, 0, 0, 0)
	return errno == 0 && n > 0
}

// receiveCall holds the argument and the results of a recvfrom system call.
type receiveCall struct {
	buf  []byte
	size int
	from sockaddrBuffer
	err  error
}

func (r *receiveCall) run(fd uintptr) {
	fromLen := uint32(len(r.from))
	n, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(r.buf))),
		uintptr(len(r.buf)), unix.MSG_DONTWAIT, uintptr(unsafe.Pointer(&r.from)), uintptr(unsafe.Pointer(&fromLen)))
	r.size, r.err = int(n), nil
	if errno != 0 {
		r.err = errno
	}
}

// Close implements [DatagramConn].
func (s *udpSocket) Close() error { return errors.Join(s.epoll.Close(), s.socket.Close()) }

// sockaddrBuffer contains a sockaddr_in or a sockaddr_in6; see ip(7) and ipv6(7). Both start with the address family.
type sockaddrBuffer [unix.SizeofSockaddrInet6]byte

// The offsets of the other fields in a [sockaddrBuffer].
const (
	portOffset  = 2
	ipv4Offset  = 4
	ipv6Offset  = 8
	scopeOffset = 24
)

// set encodes an address without a zone for an IPv4 or IPv6 socket, and returns its size in bytes.
func (sa *sockaddrBuffer) set(to netip.AddrPort, ipv6 bool) uintptr {
	binary.BigEndian.PutUint16(sa[portOffset:], to.Port())
	if ipv6 {
		binary.NativeEndian.PutUint16(sa[:], unix.AF_INET6)
		ip := to.Addr().As16()
		copy(sa[ipv6Offset:], ip[:])
		return unix.SizeofSockaddrInet6
	}
	binary.NativeEndian.PutUint16(sa[:], unix.AF_INET)
	ip := to.Addr().As4()
	copy(sa[ipv4Offset:], ip[:])
	return unix.SizeofSockaddrInet4
}

// addrPort decodes the address. The zone of a link-local address is the index of its interface.
func (sa *sockaddrBuffer) addrPort() netip.AddrPort {
	port := binary.BigEndian.Uint16(sa[portOffset:])
	if binary.NativeEndian.Uint16(sa[:]) == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(sa[ipv4Offset:])), port)
	}
	ip := netip.AddrFrom16([16]byte(sa[ipv6Offset:]))
	if scope := binary.NativeEndian.Uint32(sa[scopeOffset:]); scope != 0 {
		ip = ip.WithZone(strconv.FormatUint(uint64(scope), 10))
	}
	return netip.AddrPortFrom(ip, port)
}
