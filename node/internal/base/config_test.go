package base

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/settings"
)

func TestSettingsThatContradictEachOther(t *testing.T) {
	c := DefaultConfig()
	c.Sync.Mode = settings.ModeArchive
	c.Retention.Blocks = 100_000
	c.API.TLSCert = "cert.pem"
	c.API.TLSKey = "key.pem"
	for _, want := range []string{"keeps all blocks", "was not loaded"} {
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
