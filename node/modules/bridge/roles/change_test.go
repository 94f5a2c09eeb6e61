package roles

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// followState makes roles that are created from now on look up their contracts in the chain state.
func (w *testEnv) followState() {
	w.changeLink = func(l *Link) {
		l.Providers = &evm.Config{
			URLs: []string{w.url}, Chain: testChain, Key: devchain.Key(3), ResendAfter: time.Millisecond,
		}
	}
}

// keyring contains the private keys of the three signer groups.
type keyring struct {
	processor            *ethkey.PrivateKey
	listeners, approvers []*ethkey.PrivateKey
}

func (w *testEnv) current() keyring {
	return keyring{w.processor, slices.Clone(w.listeners), slices.Clone(w.approvers)}
}

func (k keyring) all() []*ethkey.PrivateKey {
	return slices.Concat([]*ethkey.PrivateKey{k.processor}, k.listeners, k.approvers)
}

func signerSet(keys []*ethkey.PrivateKey) chain.SignerSet {
	set := chain.SignerSet{Quorum: quorum}
	for _, k := range keys {
		set.PublicKeys = append(set.PublicKeys, accountOf(k))
	}
	return set
}

// sign returns the concatenated signatures of keys over digest, sorted by signer address.
func sign(digest [32]byte, keys ...*ethkey.PrivateKey) (all []byte) {
	keys = slices.Clone(keys)
	slices.SortFunc(keys, func(a, b *ethkey.PrivateKey) int { return a.Address().Compare(b.Address()) })
	for _, k := range keys {
		signature := k.Sign(digest)
		all = append(all, signature[:]...)
	}
	return all
}

// rotation returns an unsigned message that installs the keys in next under the next key version, and keeps the current
// settings.
func (w *testEnv) rotation(next keyring) *ledger.RotateMessage {
	w.Helper()
	m := &ledger.RotateMessage{
		Processor: accountOf(next.processor), Listeners: signerSet(next.listeners),
		Approvers: signerSet(next.approvers),
	}
	bridges, err := w.st.Bridges()
	w.check(err)
	for _, b := range bridges {
		m.Bridges = append(m.Bridges, b.Config)
		m.Calls = append(m.Calls, ledger.RotateCall{Version: b.KeysVersion + 1})
	}
	return m
}

// twoGroups returns the keys of the processor and of a quorum of the listeners.
func (w *testEnv) twoGroups() []*ethkey.PrivateKey {
	return append(w.listeners[:quorum:quorum], w.processor)
}

// configure sends the configure call for m to each contract, signed with the keys in by.
func (w *testEnv) configure(m *ledger.RotateMessage, by ...*ethkey.PrivateKey) {
	w.Helper()
	for i := range m.Bridges {
		call := &ledger.SignedConfigureCall{Sets: m.Sets(i), Signatures: sign(m.Digest(testChain, i), by...)}
		w.call(devchain.Key(0), &m.Bridges[i].Contract, 0, contract.EncodeConfigure(call))
	}
	w.mine()
}

// tellChain signs m with the keys of two groups, and sends it to the baton chain.
func (w *testEnv) tellChain(m *ledger.RotateMessage) {
	w.Helper()
	for i := range m.Calls {
		for _, k := range w.twoGroups() {
			m.Calls[i].Signatures = append(m.Calls[i].Signatures, k.Sign(m.Digest(testChain, i)))
		}
	}
	w.check(submitMessage(w.Context(), account{w, blockKey}, m))
}

// install applies a change: it announces m to the contracts, waits out their delay, completes the change there, and
// sends it to the baton chain.
func (w *testEnv) install(m *ledger.RotateMessage) {
	w.Helper()
	w.configure(m, w.twoGroups()...)
	w.external.AdvanceTime(time.Duration(w.bridge().Delay) * time.Second)
	w.configure(m, w.twoGroups()...)
	w.tellChain(m)
}

// withApprovers returns a rotation that replaces the approvers.
func (w *testEnv) withApprovers(approvers ...*ethkey.PrivateKey) *ledger.RotateMessage {
	return w.rotation(keyring{w.processor, w.listeners, approvers})
}

// A second bridge can be added to a running chain, and a token can then be added to that bridge.
func TestAddBridgeAndToken(t *testing.T) {
	w := newEnv(t)
	w.settle(w.approvers...)
	w.followState()
	m := w.rotation(w.current())
	m.Bridges = append(m.Bridges, ledger.Config{
		Name: "base", ChainID: devchain.ChainID, PayGas: 300_000, FeeAccount: chain.PublicKey{5},
		Assets: []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}},
	})
	m.Calls = append(m.Calls, ledger.RotateCall{Version: 1})
	d := w.deploy(m.Sets(1))
	base := &m.Bridges[1]
	base.Contract = d.Contract
	base.Start = d.Block
	c := w.clientOf(d.Contract, devchain.Key(0))
	if _, err := c.CheckDeployment(t.Context(), d.Contract, d.Tx, m.Sets(1)); err != nil {
		t.Error(err)
	}
	if _, err := c.CheckDeployment(t.Context(), d.Contract, d.Tx, m.Sets(0)); err == nil {
		t.Error("another deployment is accepted")
	}
	w.install(m)
	m = w.rotation(w.current())
	m.Bridges[1].Assets = append(m.Bridges[1].Assets,
		ledger.Asset{Asset: "USD", Token: devchain.Token, MinWithdraw: chain.NewAmount(1)})
	w.install(m)
	w.settle(w.approvers...)

	ledger.SetBridges(w.genesis, *base) // new roles serve this bridge
	var err error
	w.mining(func() { _, err = c.Deposit(t.Context(), accountOf(w.user), devchain.Token, chain.NewAmount(50)) })
	w.check(err)
	w.mine()
	w.listen()
	w.must(w.user,
		ledger.WithdrawMessage{Bridge: "base", To: w.user.Address(), Asset: "USD", Amount: chain.NewAmount(20)})
	w.submit()
	if in, out := w.balance(w.user, "USD"), w.held(devchain.Token, w.user.Address()); in != "30" || out != "20" {
		t.Errorf("the user has %s on the chain, and %s outside", in, out)
	}
}

func TestChangeLimitAndDelay(t *testing.T) {
	w := newLimitedEnv(t)
	m := w.rotation(w.current())
	m.Bridges[0].Assets[0].Limit = chain.NewAmount(300)
	m.Bridges[0].Delay = 60
	w.install(m)
	to := ethsig.Address{1}
	w.withdraw(to, "ETH", 300)
	w.settle(w.approvers...)
	w.withdraw(to, "ETH", 301)
	w.submit()
	if held := w.held(ethsig.Address{}, to); held != "300" {
		t.Errorf("the receiver has %s at once", held)
	}
	w.external.AdvanceTime(time.Minute)
	w.mine()
	w.settle(w.approvers...)
	if held := w.held(ethsig.Address{}, to); held != "601" {
		t.Errorf("the receiver has %s after the new delay", held)
	}
}

// A closed bridge rejects deposits, but still pays withdrawals.
func TestClosedBridge(t *testing.T) {
	w := newEnv(t)
	w.depositFor(0, w.user, 100)
	for _, step := range []struct {
		closed bool
		want   string
	}{{true, "70"}, {false, "45"}} {
		m := w.rotation(w.current())
		m.Bridges[0].Closed = step.closed
		w.install(m)
		w.depositFor(0, w.user, 5)
		w.listen()
		w.must(w.user, ethWithdrawal(w.user, 30))
		w.settle(w.approvers...)
		w.wantBalances(map[*ethkey.PrivateKey]string{w.user: step.want})
	}
	w.wantExact()
}

// The other two groups can replace listeners whose keys are lost, even though no listener can attest to the key change.
func TestReplaceLostListeners(t *testing.T) {
	w := newEnv(t)
	w.depositFor(0, w.user, 100)
	fresh := []*ethkey.PrivateKey{testKey(t, 60), testKey(t, 61)}
	m := w.rotation(keyring{w.processor, fresh, w.approvers})
	w.listeners = w.approvers // makes twoGroups sign with the approvers
	w.install(m)
	w.listeners = fresh
	w.settle()
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "100"})
}
