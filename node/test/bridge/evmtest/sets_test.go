package evmtest

import (
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// The contract can install the largest sets that a genesis file allows within the gas limit. Otherwise such a rotation
// would lock the funds.
func TestLargestSets(t *testing.T) {
	const (
		keys, tokens = 100, 32          // as in node/chain
		limit        = 1 << 24          // maximum gas per transaction (EIP-7825)
		signature    = 8000             // maximum gas per signature
		spare        = keys * signature // every key may have signed
	)
	list := func(kind byte, n int) []ethsig.Address {
		all := make([]ethsig.Address, n)
		for i := range all {
			for j := range all[i] {
				all[i][j] = byte(j + 1) // zeros would cost less
			}
			all[i][0], all[i][1] = kind, byte(i+1)
		}
		return all
	}
	for _, rules := range []Rules{Current, Next} {
		l := newLab(t, rules, nil)
		s := l.sets()
		s.Listeners, s.Approvers, s.Tokens = list(1, keys/2), list(2, keys/2),
			append([]ethsig.Address{ether}, list(3, tokens-1)...)
		digest := l.domain.ConfigureDigest(2, s.Hash())
		signers := append([]*ethkey.PrivateKey{processor}, approvers...)
		slices.SortFunc(signers, func(a, b *ethkey.PrivateKey) int { return compare(a.Address(), b.Address()) })
		order := ledger.SignedConfigureCall{Sets: s}
		for _, k := range signers {
			signed := k.Sign(digest)
			order.Signatures = append(order.Signatures, signed[:]...)
		}
		gas, err := l.node.backend.Client().EstimateGas(t.Context(), ethereum.CallMsg{
			From: common.Address(user.Address()), To: (*common.Address)(&l.domain.Contract),
			Data: contract.EncodeConfigure(&order),
		})
		if err != nil || gas+spare > limit {
			t.Errorf("%s: %d gas, %v", rules, gas, err)
		}
		t.Logf("%s: %d gas", rules, gas)
	}
}
