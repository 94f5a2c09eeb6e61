package fairshare

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Client identifies the holder of a share, either by address (see [ClientOf]) or by token. The
// empty string represents the node itself.
type Client string

// MaxClientBytes is the maximum length of a Client identifier.
const MaxClientBytes = 80

// tokenClient returns the Client to which all requests that use the named token are attributed.
func tokenClient(name string) Client { return Client("token:" + name) }

// ClientOf returns the Client for a remote address. That is the address itself for IPv4, and the /64 network for IPv6,
// because a single host usually controls a whole /64. All Unix socket connections count as one client.
func ClientOf(remote net.Addr) Client {
	if remote == nil {
		return ""
	}
	return ParseClient(remote.String())
}

// ParseClient is like [ClientOf], but takes the address as a string, with or without a port.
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

// ParseAddr parses an IP address with or without a port. It returns the zero value if the string is not an IP address.
func ParseAddr(text string) netip.AddrPort {
	if from, err := netip.ParseAddrPort(text); err == nil { // try the common form first, because errors allocate
		return netip.AddrPortFrom(from.Addr().Unmap().WithZone(""), from.Port())
	}
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(addr.Unmap().WithZone(""), 0)
}

type clientKey struct{}

// WithClient returns a context that attributes work to client c.
func WithClient(ctx context.Context, c Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// ClientFromContext returns the client set by [WithClient]. If none was set, it returns the empty Client, which
// represents the node itself.
func ClientFromContext(ctx context.Context) Client {
	c, _ := ctx.Value(clientKey{}).(Client)
	return c
}

const (
	headerForwardedFor = "X-Forwarded-For"
	// forwardedClientPrefix is the prefix that marks an X-Forwarded-For entry as a Client identifier, like an
	// obfuscated identifier in RFC 7239. A custom header would be unsafe, because load balancers would forward it
	// unchanged from any sender.
	forwardedClientPrefix = "_"
)

// SetForwardedFor records ctx's client in the X-Forwarded-For header of a request to another node. The receiving node
// attributes the request to that client if this node is one of its [Proxies].
func SetForwardedFor(ctx context.Context, h http.Header) {
	if c := ClientFromContext(ctx); c != "" {
		h.Set(headerForwardedFor, forwardedClientPrefix+string(c))
	}
}

// HasForwardedClient reports whether the headers contain a client identifier set by [SetForwardedFor].
func HasForwardedClient(h http.Header) bool {
	return strings.HasPrefix(h.Get(headerForwardedFor), forwardedClientPrefix)
}

// Proxies lists the networks of the load balancers and replicas whose X-Forwarded-For header is trusted. The header is
// ignored in requests from any other address.
type Proxies []netip.Prefix

func (p Proxies) contains(addr netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(addr) })
}

// connClient returns the client to which a connection is attributed. A proxy serves many clients, so each of its
// connections counts as a separate client.
func (p Proxies) connClient(remote net.Addr) Client {
	if len(p) == 0 {
		return ClientOf(remote)
	}
	if from := ParseAddr(remote.String()); p.contains(from.Addr()) {
		return Client(from.String())
	}
	return ClientOf(remote)
}

// Client returns the client to which a request is attributed. token is the name of the request's valid token, or "" if
// it has none. In order of precedence, the result is the client that a proxy identified with [SetForwardedFor], the
// token, the last non-proxy address in X-Forwarded-For, or the request's remote address.
func (p Proxies) Client(r *http.Request, token string) Client {
	sender := r.RemoteAddr
	if len(p) > 0 && p.contains(ParseAddr(sender).Addr()) {
		hops := strings.Split(strings.Join(r.Header.Values(headerForwardedFor), ","), ",")
		for _, hop := range slices.Backward(hops) {
			hop = strings.TrimSpace(hop)
			if name, ok := strings.CutPrefix(hop, forwardedClientPrefix); ok && name != "" &&
				len(name) <= MaxClientBytes {
				return Client(strings.Clone(name)) // copy, because the name outlives the header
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
		return tokenClient(token)
	}
	return ParseClient(sender)
}
