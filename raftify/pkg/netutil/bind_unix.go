//go:build unix

package netutil

import (
	"net/netip"
	"syscall"
)

// bind sets the source address of a socket, and lets the kernel choose the port.
func bind(fd uintptr, ip netip.Addr) error {
	if ip.Is4() {
		return syscall.Bind(int(fd), &syscall.SockaddrInet4{Addr: ip.As4()})
	}
	return syscall.Bind(int(fd), &syscall.SockaddrInet6{Addr: ip.As16()})
}
