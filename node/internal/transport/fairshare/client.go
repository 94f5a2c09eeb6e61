package fairshare

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Client names the holder of a share: an address, see [ClientOf], or a token, see [TokenClient]. The empty name is the
// node itself.
type Client string

// MaxClientBytes bounds the name of a Client.
const MaxClientBytes = 80

// TokenClient returns the client of all requests with the token of this name.
func TokenClient(name string) Client { return Client("token:" + name) }

// ClientOf returns the client of an address: the IPv4 address, or the /64 network of an IPv6 address, because one host
// usually has the whole network. All clients of a Unix socket count as one.
func ClientOf(remote net.Addr) Client {
	if remote == nil {
		return ""
	}
	return ParseClient(remote.String())
}

// ParseClient is [ClientOf] for an address as text, with or without a port.
func ParseClient(remote string) Client {
	addr := ParseAddr(remote).Addr()
	if !addr.IsValid() {
		return ""
	}
	if addr.Is6() {
		if network, err := addr.Prefix(64); err == nil {
			addr = network.Addr()
		}
	}
	return Client(addr.String())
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

type clientKey struct{}

// WithClient returns a context whose work counts for a client.
func WithClient(ctx context.Context, c Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// ClientFrom returns the client of [WithClient], or else the node itself.
func ClientFrom(ctx context.Context) Client {
	c, _ := ctx.Value(clientKey{}).(Client)
	return c
}

const (
	headerForwardedFor = "X-Forwarded-For"
	// passedOn begins an entry of that header which is the name of a Client, as an obfuscated identifier of RFC 7239
	// does. A header of our own would be unsafe, because load balancers pass it on from anybody.
	passedOn = "_"
)

// PassOn names the client of ctx in the header of a request to another node. That node uses the name if this one is
// among its [Proxies].
func PassOn(ctx context.Context, h http.Header) {
	if c := ClientFrom(ctx); c != "" {
		h.Set(headerForwardedFor, passedOn+string(c))
	}
}

// NamesClient reports whether a request has the header of [PassOn].
func NamesClient(h http.Header) bool { return strings.HasPrefix(h.Get(headerForwardedFor), passedOn) }

// Proxies are the load balancers and replicas whose X-Forwarded-For header is trusted. The header is ignored in
// requests of others.
type Proxies []netip.Prefix

func (p Proxies) contains(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// holder returns the client that a connection counts for. Each connection of a proxy counts as a client of its own,
// because a proxy has many clients.
func (p Proxies) holder(remote net.Addr) Client {
	if len(p) == 0 {
		return ClientOf(remote)
	}
	if from := ParseAddr(remote.String()); p.contains(from.Addr()) {
		return Client(from.String())
	}
	return ClientOf(remote)
}

// Client returns the client that sent a request. token is the name of the request's valid token, "" if it has none.
// The first of these counts: the client that a proxy has named with [PassOn], the token, the last address in
// X-Forwarded-For that is no proxy, and the sender of the request.
func (p Proxies) Client(r *http.Request, token string) Client {
	sender := r.RemoteAddr
	if len(p) > 0 && p.contains(ParseAddr(sender).Addr()) {
		hops := strings.Split(strings.Join(r.Header.Values(headerForwardedFor), ","), ",")
		for _, hop := range slices.Backward(hops) {
			hop = strings.TrimSpace(hop)
			if name, ok := strings.CutPrefix(hop, passedOn); ok && name != "" && len(name) <= MaxClientBytes {
				return Client(strings.Clone(name)) // the name outlives the header
			}
			from := ParseAddr(hop).Addr()
			if !from.IsValid() {
				break
			}
			if sender = hop; !p.contains(from) {
				break
			}
		}
	}
	if token != "" {
		return TokenClient(token)
	}
	return ParseClient(sender)
}
