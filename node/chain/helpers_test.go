package chain

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"testing"
	"time"
)

// wallet is a test account whose key is derived from a number.
type wallet struct {
	key ed25519.PrivateKey
	pub PublicKey
}

func newWallet(n int) wallet {
	seed := sha256.Sum256(fmt.Appendf(nil, "wallet %d", n))
	key := ed25519.NewKeyFromSeed(seed[:])
	return wallet{key, PublicKey(key.Public().(ed25519.PublicKey))}
}

func newWallets(n int) []wallet {
	ws := make([]wallet, n)
	for i := range ws {
		ws[i] = newWallet(i)
	}
	return ws
}

var testCreated = time.Date(2026, 1, 2, 3, 4, 5, 678_900_000, time.UTC)

// testGenesis returns a genesis that gives every wallet 1000 of the native asset, and the first wallet 50 gold as well.
func testGenesis(ws []wallet) *Genesis {
	g := &Genesis{
		ChainID: "test", ChainVersion: LedgerVersion, Created: testCreated,
		Processor: Processor{PublicKey: newWallet(1_000_000).pub},
		Listeners: SignerSet{Quorum: 1, PublicKeys: []PublicKey{newWallet(1_000_001).pub, newWallet(1_000_002).pub}},
		Balances:  map[PublicKey]map[string]Amount{},
	}
	for i, w := range ws {
		g.Balances[w.pub] = map[string]Amount{NativeAsset: NewAmount(1000)}
		if i == 0 {
			g.Balances[w.pub]["gold"] = NewAmount(50)
		}
	}
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
