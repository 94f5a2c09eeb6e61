package fairshare

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Proxies are the load balancers whose X-Forwarded-For header is trusted. The header is ignored in requests of others.
type Proxies []netip.Prefix

func (p Proxies) contains(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// holder returns the client that a connection counts for. Each connection of a proxy counts as a client of its own,
// because a proxy has many clients.
func (p Proxies) holder(remote net.Addr) netip.AddrPort {
	if len(p) == 0 {
		return ClientOf(remote)
	}
	if from := ParseAddr(remote.String()); p.contains(from.Addr()) {
		return from
	}
	return ClientOf(remote)
}

// Client returns the client that sent a request: the last address in X-Forwarded-For that is no proxy. Without such an
// address it is the sender of the request.
func (p Proxies) Client(r *http.Request) netip.AddrPort {
	client := ParseClient(r.RemoteAddr)
	if !p.contains(ParseAddr(r.RemoteAddr).Addr()) {
		return client
	}
	hops := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for _, hop := range slices.Backward(hops) {
		from := ParseAddr(strings.TrimSpace(hop))
		if !from.Addr().IsValid() {
			break
		}
		client = ParseClient(from.Addr().String())
		if !p.contains(from.Addr()) {
			break
		}
	}
	return client
}

// ParseAddr parses an IP address with or without a port. It returns the zero value for other texts.
func ParseAddr(text string) netip.AddrPort {
	if from, err := netip.ParseAddrPort(text); err == nil { // the usual form comes first, because errors allocate
		return netip.AddrPortFrom(from.Addr().Unmap().WithZone(""), from.Port())
	}
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(addr.Unmap().WithZone(""), 0)
}
