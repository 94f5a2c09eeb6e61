//go:build !linux

package driver

import "net"

// adoptUDP returns udp itself, whose writes may block. Non-blocking writes are implemented only on Linux.
func adoptUDP(udp *net.UDPConn) (_ DatagramConn, nonblocking bool, err error) { return udp, false, nil }
