package reload

import (
	"crypto/ed25519"
	"crypto/x509"
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

type walletKey struct{ ethsig.Key }

// A reload must notice a change in any file that a node loads, including files that are added later.
func TestEveryLoadedFileIsCompared(t *testing.T) {
	changed := map[reflect.Type]any{
		reflect.TypeFor[ed25519.PrivateKey]():    ed25519.PrivateKey{1},
		reflect.TypeFor[map[string]ethsig.Key](): map[string]ethsig.Key{"keys.listener": walletKey{}},
		reflect.TypeFor[*chain.Genesis]():        &chain.Genesis{},
		reflect.TypeFor[settings.Tokens]():       settings.Tokens{},
		reflect.TypeFor[*x509.CertPool]():        x509.NewCertPool(),
		reflect.TypeFor[string]():                "other",
		reflect.TypeFor[[][]byte]():              [][]byte{{1}},
	}
	comparedElsewhere := []string{"Config", "TLS", "ProcessorKeyFrom", "ChainStarted"}
	old := config.Node{Config: &config.Config{Index: config.Index{Database: "file:database"}}}
	known := old.Config.Values()
	for field := range reflect.TypeFor[config.Node]().Fields() {
		if !field.IsExported() || slices.Contains(comparedElsewhere, field.Name) {
			continue
		}
		next := old
		reflect.ValueOf(&next).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(changed[field.Type]))
		keys := changedFiles(&old, &next)
		maps.DeleteFunc(keys, func(key string, differs bool) bool { return !differs || known[key] == "" })
		if len(keys) != 1 {
			t.Errorf("a change of %s is reported as %v, want one config key", field.Name, keys)
		}
	}
}
