package bridge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// followState has new roles take their contracts from the state.
func (w *world) followState() {
	w.changeLink = func(l *Link) {
		l.Providers = &evm.Config{
			URLs: []string{w.url}, Chain: testChain, Key: devchain.Key(3), Patience: time.Millisecond,
		}
	}
}

// change has the processor and the listeners vote for a change with the present keys.
func (w *world) change(c *ledger.Change) error {
	w.Helper()
	bridges, err := w.st.Bridges()
	w.check(err)
	for _, k := range slices.Concat(w.listeners[:quorum], []*ethsig.PrivateKey{w.processor}) {
		m := ledger.RotateMessage{
			Version: w.st.KeysVersion() + 1, Processor: w.genesis.Processor.Bridge, Listeners: w.genesis.Listeners,
			Approvers: w.genesis.Approvers, Change: c,
		}
		for i := range bridges {
			digest := m.Digest(testChain, &bridges[i].Config)
			m.Signatures = append(m.Signatures,
				ledger.RotateSignature{Bridge: bridges[i].Name, Signature: k.Sign(digest)})
		}
		if err := send(w.Context(), account{w, k}, m); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) deployFrom(origin contract.Origin, sets ledger.Sets) (d evm.Deployment) {
	w.Helper()
	var err error
	w.mining(func() { d, err = w.client(devchain.Key(0)).DeployFrom(w.Context(), origin, sets) })
	w.check(err)
	return d
}

// A further bridge begins at the present version of the keys, and gets a further token.
func TestAddBridgeAndToken(t *testing.T) {
	w := newWorld(t)
	w.settle(w.approvers...)
	w.followState()
	sets := w.st.Sets(w.bridge())
	sets.Tokens = sets.Tokens[:1]
	d := w.deployFrom(contract.Origin{Version: 2}, sets)
	c := w.clientOf(d.Contract, devchain.Key(0))
	if _, err := c.CheckDeployment(t.Context(), d.Contract, d.Tx, contract.Origin{Version: 2}, sets); err != nil {
		t.Error(err)
	}
	if _, err := c.CheckDeployment(t.Context(), d.Contract, d.Tx, contract.Origin{Version: 3}, sets); err == nil {
		t.Error("another deployment is accepted")
	}
	base := ledger.Config{
		Name: "base", ChainID: devchain.ChainID, Contract: d.Contract, Start: d.Block, PayGas: 300_000,
		FeeAccount: chain.PublicKey{5}, Assets: []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}},
	}
	token := []ledger.Asset{{Asset: "USD", Token: devchain.Token, MinWithdraw: chain.NewAmount(1)}}
	w.check(w.change(&ledger.Change{New: base}))
	w.check(w.change(&ledger.Change{Bridge: "base", Assets: token}))
	for want, bad := range map[string]*ledger.Change{
		"can only become closed": {Bridge: testBridge, Deposits: ledger.DepositsOpen},
		"appears twice":          {Bridge: testBridge, Assets: token},
		"want either":            {Bridge: testBridge}, "no bridge": {Bridge: "none", Assets: token},
	} {
		if err := w.change(bad); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	w.settle(w.approvers...)

	ledger.SetBridges(w.genesis, base) // new roles are for this one
	work := func() {
		for range 3 {
			for i := range listeners {
				w.try(w.role("listener", w.listeners[i]))
				w.try(w.role("approver", w.approvers[i]))
			}
			w.try(w.role("submitter", devchain.Key(3)))
			w.mine()
		}
	}
	work()
	var err error
	w.mining(func() { _, err = c.Deposit(t.Context(), accountOf(w.user), devchain.Token, chain.NewAmount(50)) })
	w.check(err)
	work()
	w.must(w.user,
		ledger.WithdrawMessage{Bridge: "base", To: w.user.Address(), Asset: "USD", Amount: chain.NewAmount(20)})
	work()
	if in, out := w.balance(w.user, "USD"), w.held(devchain.Token, w.user.Address()); in != "30" || out != "20" {
		t.Errorf("the user has %s on the chain, and %s outside", in, out)
	}
}

// passDelay lets an hour pass on both chains, and the pending keys take effect on the baton chain.
func (w *world) passDelay() {
	w.Helper()
	w.nowMs = w.st.TimeMs() + time.Hour.Milliseconds()
	w.must(w.processor, ledger.ActivateKeysMessage{})
	w.external.Skip(time.Hour)
	w.mine()
}

// A limit and the delay change after the old delay. The order of the first change keeps its own limit, although the
// chain has made a second one before the contract has got it.
func TestChangeLimitAndDelay(t *testing.T) {
	w := newLimitedWorld(t)
	limit := func(asset string, n uint64) *ledger.Change {
		limits := []ledger.Limit{{Asset: asset, Limit: chain.NewAmount(n)}}
		return &ledger.Change{Bridge: testBridge, Limits: limits}
	}
	for want, bad := range map[string]*ledger.Change{
		"has this limit already": limit("ETH", 100), "is no asset": limit("GOLD", 1),
		"delay is the present one": {Delay: 3600}, "at most 2592000": {Delay: 1 << 31},
	} {
		if err := w.change(bad); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	w.check(w.change(limit("ETH", 200)))
	w.passDelay()
	second := limit("ETH", 300)
	second.Delay = 60
	w.check(w.change(second))
	w.passDelay()
	for range 2 {
		w.submit()
		w.external.Skip(time.Hour)
		w.mine()
		w.settle(w.approvers...)
	}
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 300)
	w.settle(w.approvers...)
	w.withdraw(to, "ETH", 301)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "300" {
		t.Errorf("the receiver has %s at once", held)
	}
	w.external.Skip(time.Minute)
	w.mine()
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "601" {
		t.Errorf("the receiver has %s after the new delay", held)
	}
}

func TestRemoveLimit(t *testing.T) {
	w := newLimitedWorld(t)
	w.check(w.change(&ledger.Change{Bridge: testBridge, Limits: []ledger.Limit{{Asset: "ETH"}}}))
	w.submit()
	w.passDelay()
	w.settle(w.approvers...)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 500)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "500" {
		t.Errorf("the receiver has %s at once", held)
	}
}

// A closed bridge takes no deposits. It still gets new keys, and pays.
func TestClosedBridge(t *testing.T) {
	w := newWorld(t)
	w.depositFor(0, w.user, 100)
	w.check(w.change(&ledger.Change{Bridge: testBridge, Deposits: ledger.DepositsClosed}))
	w.approvers = []*ethsig.PrivateKey{testKey(t, 60), testKey(t, 61)}
	w.genesis.Approvers = signerSet(w.approvers)
	w.check(w.change(nil))
	w.settle(w.approvers...)
	w.depositFor(0, w.user, 5)
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.settle(w.approvers...)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "70"})

	w.check(w.change(&ledger.Change{Bridge: testBridge, Deposits: ledger.DepositsOpen}))
	w.settle(w.approvers...)
	w.depositFor(0, w.user, 5)
	w.settle(w.approvers...)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "75"})
	w.wantExact()
}
