package apptest

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// With default settings, no payment is valid on both a staging and a production chain that share an ID and an account.
func TestPaymentCannotBeReplayedOnAnotherChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(balance uint64) *Cluster {
			return NewCluster(t, 1, chain.Ledger(),
				Options{Virtual: true, Balances: Balances{"ann": {chain.NativeAsset: balance}}})
		}
		staging, production, bob := start(1000), start(2000), Account("bob")
		pay := func(on *Cluster, signedFor client.Chain) error {
			tx, err := client.BuildTransfer(signedFor, Key("ann"), 0, client.Transfer{To: bob[:], Amount: "900"})
			if err == nil {
				_, err = on.Client().Submit(t.Context(), tx)
			}
			return err
		}
		err := pay(production, client.Chain{ID: chainID})
		if !client.IsCode(err, api.CodeMalformed) || !strings.Contains(err.Error(), "genesis") {
			t.Errorf("without a genesis hash: %v; want a refusal that names the field", err)
		}
		if err := pay(production, chainOf(staging)); !client.IsCode(err, api.CodeWrongChain) {
			t.Errorf("with the hash of the other chain: %v; want wrong_chain", err)
		}
		if err := pay(staging, chainOf(staging)); err != nil {
			t.Errorf("with the chain's own hash: %v", err)
		}
	})
}
