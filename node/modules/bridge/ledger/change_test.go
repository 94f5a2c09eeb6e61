package ledger

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// addGold has two groups vote for a further token of a bridge with a delay. It returns the first rejection.
func addGold(b *bridgeTest) string {
	b.Helper()
	g := bridgeGenesis()
	gold := Asset{Asset: "GOLD", Token: ethsig.Address{0x60}, MinWithdraw: chain.NewAmount(1)}
	for _, by := range append(newEVMWallets(20, 2), newEVMWallet(10)) {
		m := RotateMessage{
			Version: 2, Processor: g.Processor.Bridge, Listeners: g.Listeners, Approvers: g.Approvers,
			Change: &Change{Bridge: "eth", Assets: []Asset{gold}},
		}
		m.Signatures = []RotateSignature{{"eth", by.key.Sign(m.Digest("test", &b.bridge().Config))}}
		if refused := b.try(by, m); refused != "" {
			return refused
		}
	}
	return ""
}

func newChangeTest(t *testing.T) *bridgeTest {
	t.Helper()
	g := bridgeGenesis()
	Bridges(g)[0].Delay = maxDelay
	return newBridgeTest(t, g, newMinter())
}

func mintGold(b *bridgeTest) string {
	b.Helper()
	return b.try(newEVMWallet(1), map[string]any{"type": "mint", "asset": "GOLD", "n": 5})
}

// The App cannot have created an added asset, neither before the vote nor during the delay. The events of the contract
// wait until the chain has the asset.
func TestAddedAssetIsBacked(t *testing.T) {
	b := newChangeTest(t)
	if refused := mintGold(b) + addGold(b); !strings.Contains(refused, "asset GOLD exists") {
		t.Errorf("an asset of the App: %q", refused)
	}
	b = newChangeTest(t)
	if refused := addGold(b) + mintGold(b); refused != ErrBridgedAsset.Error() {
		t.Errorf("during the delay: %q", refused)
	}
	b.attest(Event{ID: 1, Kind: KindConfigured, Version: 2}, deposit(2, feeAccount, ethsig.Address{0x60}, 5))
	if n := b.bridge().Events; n != 0 {
		t.Errorf("%d events are executed before the chain has the token", n)
	}
}
