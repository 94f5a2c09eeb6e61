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

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/reachable"
)

// Config configures the API and bounds the resources of its clients.
type Config struct {
	// Machines are those of the cluster. They decide the address of a listener on this machine's name.
	Machines reachable.Hosts
	settings.API
	settings.Limits
	// Net opens the address Listen. Nil means the network of this machine.
	Net Network
	// HTTP passes requests on to Indexers. It may be nil if there are none.
	HTTP *http.Client
	// HasModules is true if the genesis file has a module. Then only its service can tell which bridges there are.
	HasModules bool
}

// Network opens listeners, as [net.ListenConfig] does.
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
}

// Validate returns all problems of c, joined.
func (c *Config) Validate() error {
	var p settings.Problems
	p.NotEmpty("api.listen", c.Listen, "an address")
	c.API.Check(&p)
	if c.Auth != "" && c.ValidTokens == nil { // the API would be open
		p.Add("api.auth", c.Auth, "a file that was loaded: set API.ValidTokens")
	}
	c.Limits.Check(&p)
	return errors.Join(p...)
}

// proxies returns the networks of a valid Config.
func (c *Config) proxies() (list fairshare.Proxies) {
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

// checkHost protects a node on a loopback address from DNS rebinding: a web page whose host name resolves to 127.0.0.1
// could read the node's answers, but the browser sends the page's host name in Host. A request to a loopback address
// must therefore name a loopback address, localhost or one of also (see [Config.hosts]). A request without Host is
// accepted, because browsers always send one.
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
		Message: "the request is for host " + quote(r.Host) +
			", but a loopback address serves only localhost; add the name to api.hosts",
	}
}

// hosts returns the names that a request to a loopback address may carry in Host, apart from localhost: the configured
// names, the one in Listen and the machine's own. Debian resolves the machine's name to 127.0.1.1.
func (c Config) hosts() []string {
	names := slices.Clone(c.Hosts)
	if host, _, err := net.SplitHostPort(c.Listen); err == nil && host != "" {
		names = append(names, host)
	}
	if name, err := os.Hostname(); err == nil && name != "" {
		names = append(names, name)
	}
	return names
}
