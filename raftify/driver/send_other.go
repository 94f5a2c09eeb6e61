//go:build !linux

package driver

import (
	"net"
	"net/netip"
)

// sender is implemented only on Linux.
type udpSender struct{}

func newUDPSender(*net.UDPConn) (*udpSender, error) { return nil, nil }

func (*udpSender) send([]byte, netip.AddrPort) (ok bool, err error) { return false, nil }

func (*udpSender) Close() error { return nil }
