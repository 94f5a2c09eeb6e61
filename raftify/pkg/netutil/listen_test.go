package netutil

import (
	"net"
	"testing"
)

// ExternalIP substitutes another address only for this machine's own name, and leaves all other hosts alone. The
// substitution itself is tested in node/test/cli, using network namespaces.
func TestOtherHostsStay(t *testing.T) {
	for _, host := range []string{"", "127.0.0.1", "::1", "0.0.0.0", "localhost", "localhost.localdomain"} {
		h := Hosts{Self: net.JoinHostPort(host, "7000"), Others: []string{"10.0.0.2:7000"}}
		if ip, err := h.ExternalIP(t.Context(), host); ip.IsValid() || err != nil {
			t.Errorf("%q becomes %v, %v", host, ip, err)
		}
	}
	h := Hosts{Self: "Alpha.invalid:7000"}
	if !h.isLocalName("alpha.invalid") || h.isLocalName("not-this-machine.invalid") {
		t.Error("exactly the name in Self must be the own one")
	}
}
