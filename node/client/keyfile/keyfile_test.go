package keyfile

import (
	"fmt"
	"strings"
	"testing"
)

// This test binary does not link package ethkey, so it cannot load a wallet's key.
func TestWalletKeyWithoutModule(t *testing.T) {
	const importLine = `import _ "github.com/baton-ha/baton/node/modules/bridge/ethkey"`
	anyKey := strings.Repeat("01", privateKeyBytes)
	file := fmt.Appendf(nil, `{"type": %q, "public_key": %q, "private_key": %q}`, Secp256k1, anyKey, anyKey)
	if _, err := Decode(file, Secp256k1); err == nil || !strings.Contains(err.Error(), importLine) {
		t.Errorf("got %v, want an error that contains %s", err, importLine)
	}
}
