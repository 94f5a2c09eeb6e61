package api

import (
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/fairshare"
)

// checkHost protects a node on a loopback address from DNS rebinding: a web page whose host name resolves to 127.0.0.1
// could read the node's answers, but the browser sends the page's host name in Host. A request to a loopback address
// must therefore name a loopback address, localhost or one of also (see [Config.hosts]). A request without Host is
// accepted, because browsers always send one.
func checkHost(r *http.Request, also []string) error {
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
	return &Error{
		Status: http.StatusMisdirectedRequest, Code: wire.CodeWrongHost,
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

// CheckHosts returns a handler that applies the check of [Config.Hosts] to the requests of another listener.
func CheckHosts(c Config, next http.Handler) http.Handler {
	also := c.hosts()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := checkHost(r, also); err != nil {
			http.Error(w, err.Error(), http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}
