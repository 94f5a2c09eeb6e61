package fullnode

import (
	"strings"
	"testing"
)

func TestCertificateThatWasNotLoaded(t *testing.T) {
	c := DefaultConfig()
	c.API.TLSCert = "cert.pem"
	c.API.TLSKey = "key.pem"
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "was not loaded") {
		t.Errorf("Validate returns %v", err)
	}
}
