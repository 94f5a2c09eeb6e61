package settings

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// CheckAddr returns an error if addr is not host:port. If reachable is true, the host must not be empty or a wildcard.
func CheckAddr(addr string, reachable bool) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errors.New("an address with its port, such as 10.0.0.1:7000")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return errors.New("a port from 1 to 65535")
	}
	if host == "" && !reachable {
		return nil
	}
	if !ValidHost(host) {
		return errors.New("an IP address or host name before the port")
	}
	if reachable && IsWildcard(host) {
		return errors.New("an address that other nodes can reach")
	}
	return nil
}

// IsWildcard reports whether host stands for all addresses of a machine.
func IsWildcard(host string) bool {
	if host == "" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsUnspecified()
}

// CanonicalAddr normalizes a host:port address, so that different spellings of the same address compare equal.
func CanonicalAddr(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.Unmap().String()
	}
	if n, err := strconv.ParseUint(port, 10, 16); err == nil {
		port = strconv.FormatUint(n, 10)
	}
	return net.JoinHostPort(strings.ToLower(host), port)
}
