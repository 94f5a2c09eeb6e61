package evmtest

import (
	"fmt"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// tokenFlags returns the flags that add a token to a bridge, with a withdrawal fee of 2.
func tokenFlags(name string, token ethsig.Address) []string {
	return []string{
		"--asset", name + "=" + token.String(), "--min-withdraw", name + "=10", "--fee", name + "=2",
		"--limit", name + "=none",
	}
}

func (r *testnet) depositToken(token ethsig.Address) {
	r.Helper()
	_, err := r.client(user).Deposit(r.Context(), accountOf(user), token, chain.NewAmount(1000))
	r.check(err)
}

// callToken calls a function of Token.sol with one argument, and waits until the call is mined.
func (r *testnet) callToken(token ethsig.Address, function string, argument []byte) {
	r.Helper()
	owner := *r.lab
	owner.domain.Contract = token
	_, err := owner.client(gas).Call(r.Context(), append(contract.Selector(function), argument...))
	r.check(err)
}

// The bridge handles nonstandard tokens whose transfer function returns nothing, deducts 10%, calls back into the
// receiver, or succeeds but returns false. The last token also blocks the receiver.
func TestOddTokens(t *testing.T) {
	l := newLab(t, Current, nil)
	credited := map[int]int{1: 1000, 2: 900, 4: 1000, 5: 1000} // by mode
	var flags []string
	for mode := range credited {
		flags = append(flags, tokenFlags(fmt.Sprint("T", mode), l.tokens[mode])...)
	}
	r := newTestnet(t, l.node, 1, flags...)
	r.play(func() {
		for mode, amount := range credited {
			r.depositToken(l.tokens[mode])
			r.awaitAsset(fmt.Sprint("T", mode), amount)
			r.leave("eth", fmt.Sprint("T", mode), "paid")
		}
		r.callToken(l.tokens[5], "setBlocked(address)", contract.Address(payee))
		r.leave("eth", "T5", "returned")
		r.awaitAsset("T5", 948)
		r.run(r.command("audit")...)
	})
}

// If a token's transfer starts to cost more gas than pay_gas, an alarm is raised, and a settings change makes
// withdrawals work again.
func TestHeavyToken(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1, tokenFlags("T", devchain.Token)...)
	returned := func(n string) {
		r.awaitText(r.submitter, "/metrics", `^baton_bridge_consecutive_returns{asset="T".*} `+n+"$")
	}
	r.play(func() {
		r.depositToken(devchain.Token)
		r.awaitAsset("T", 1000)
		r.callToken(devchain.Token, "setCost(uint256)", contract.Uint(300_000))
		for range 3 {
			r.leave("eth", "T", "returned")
		}
		returned("3")
		r.change("--pay-gas", "600000")
		r.leave("eth", "T", "paid")
		returned("0")
		if got := r.balance(devchain.Token, payee); got != "48" {
			t.Errorf("the receiver has %s", got)
		}
	})
}
