package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// Config configures the API server and limits the resources that its clients may use.
type Config struct {
	// Machines lists the cluster's hosts. If Listen uses this machine's host name, they determine whether that name
	// may resolve to a loopback address.
	Machines netutil.Hosts
	settings.API
	settings.Limits
	// Net opens the listener for the Listen address. If it is nil, the operating system's network is used.
	Net Network
	// HTTP is the client that forwards requests to Indexers. It may be nil if Indexers is empty.
	HTTP *http.Client
	// HasModules is true if the genesis file configures any module. The chain may then have bridges, so a node that
	// runs without the bridge module must not respond with an empty list of bridges.
	HasModules bool
}

// Network opens listeners, as [net.ListenConfig] does.
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
}

// Validate reports all problems with c in a single joined error.
func (c *Config) Validate() error {
	var p settings.Problems
	p.CheckNotEmpty("api.listen", c.Listen, "an address")
	c.API.Check(&p)
	if c.Auth != "" && c.ValidTokens == nil { // without loaded tokens, the API would be unprotected
		p.Add("api.auth", c.Auth, "a loaded token file (API.ValidTokens is nil)")
	}
	c.Limits.Check(&p)
	return errors.Join(p...)
}

// trustedProxies parses c.Proxies into the networks of the trusted proxies. c must already have been validated.
func (c *Config) trustedProxies() (list fairshare.Proxies) {
	for _, text := range c.Proxies {
		network, _ := settings.ParseNetwork(text)
		list = append(list, network)
	}
	return list
}

func (c *Config) listen(ctx context.Context) (net.Listener, error) {
	network := c.Net
	if network == nil {
		network = new(net.ListenConfig)
	}
	l, err := c.Machines.Listen(ctx, network, c.Listen)
	if err != nil {
		return nil, fmt.Errorf("api: listen on %s: %w", c.Listen, err)
	}
	return l, nil
}

func (c *Config) timeouts() httpserver.Timeouts {
	return httpserver.Timeouts{Header: c.HeaderTimeout, Read: c.BodyTimeout, Write: c.WriteTimeout, Idle: c.IdleTimeout}
}

// checkHost protects a node that listens on a loopback address from DNS rebinding. A web page whose host name resolves
// to 127.0.0.1 could read the node's responses, but the browser would send that host name in the Host header. For a
// request to a loopback address, Host must therefore be a loopback address, localhost, or one of the names in also
// (see [Config.allowedHosts]). A request without a Host header is accepted, because browsers always send one.
func checkHost(r *http.Request, also []string) *api.Error {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if local == nil || !fairshare.ParseAddr(local.String()).Addr().IsLoopback() || r.Host == "" {
		return nil
	}
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if addr, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil && addr.Unmap().IsLoopback() {
		return nil
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		slices.ContainsFunc(also, func(name string) bool {
			return strings.EqualFold(strings.TrimSuffix(name, "."), host)
		}) {
		return nil
	}
	return &api.Error{
		Status: http.StatusMisdirectedRequest, Code: api.CodeWrongHost,
		Message: "host " + quote(r.Host) +
			" is not allowed on a loopback listener: add the host name to api.hosts",
	}
}

// allowedHosts returns the Host header values, other than localhost, that are accepted on a loopback address: the
// configured names, the host in Listen, and the machine's host name. The last is needed because Debian resolves the
// machine's host name to 127.0.1.1.
func (c Config) allowedHosts() []string {
	names := slices.Clone(c.Hosts)
	if host, _, err := net.SplitHostPort(c.Listen); err == nil && host != "" {
		names = append(names, host)
	}
	if name, err := os.Hostname(); err == nil && name != "" {
		names = append(names, name)
	}
	return names
}
