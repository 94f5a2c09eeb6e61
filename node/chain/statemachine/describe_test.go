package statemachine

import (
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

func TestClassifyKey(t *testing.T) {
	t.Parallel()
	for key, want := range map[string][2]string{
		keyChainVersion:                     {"", "chain_version"},
		accountPrefix + "\x01\xab":          {"accounts", "01ab"},
		supplyPrefix + "gold":               {"assets", "gold"},
		appdef.AppPrefix + "cards\x00owner": {"cards", `"owner"`},
		"b/eth":                             {"bridges", `"eth"`},
		string(KeyRecordKey(chain.PublicKey{}, "a/1")): {"idempotency keys", chain.PublicKey{}.String() + ` "a/1"`},
		keyEvents: {"events", ""},
	} {
		if part, name := classifyKey([]byte(key)); part != want[0] || name != want[1] {
			t.Errorf("classifyKey(%q) = %q, %q, want %q", key, part, name, want)
		}
	}
}
