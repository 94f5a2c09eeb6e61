//go:build !linux

package driver

import (
	"net"
	"net/netip"
)

// sender is implemented only on Linux.
type sender struct{}

func newSender(*net.UDPConn) (*sender, error) { return nil, nil }

func (*sender) send([]byte, netip.AddrPort) (ok bool, err error) { return false, nil }

func (*sender) Close() error { return nil }
