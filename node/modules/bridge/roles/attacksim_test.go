package roles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// simDelay is the contract's delay in the simulation. Time advances in steps of tick.
const (
	simDelay = time.Hour
	tick     = 25 * time.Minute
)

// attackSim simulates both chains under attack. The attacker controls the processor key, the first listener and the
// first approver, and occasionally gets a quorum of the listeners to attest to an event. The attacker's accounts never
// deposit anything. A second attacker, who is paid at theftAddress, has copies of the keys of the processor and the
// approvers.
type attackSim struct {
	*testEnv
	rand      *rand.Rand
	users     []*ethkey.PrivateKey
	attackers []*ethkey.PrivateKey
	fund      *ethkey.PrivateKey

	reader  *evm.Client
	first   uint64                        // reorgs never replace this external block
	running map[*ethkey.PrivateKey]*Roles // the running listeners and approvers
	hoarded [][]byte                      // signed payments that the attacker has withheld
	made    uint64                        // the number of keys generated
	spare   uint64                        // covered at the last reorg, which may have undone the loss
	covered uint64                        // the total that the operators' fund has paid

	happened map[string]int // how often each of the effects was observed
}

// newAttackSim returns a simulation whose contract pays at most 30 wei per period immediately. If delay is zero, there
// is no limit.
func newAttackSim(t *testing.T, seed uint64, delay time.Duration) *attackSim {
	t.Helper()
	s := &attackSim{
		rand: rand.New(rand.NewPCG(seed, 0)), fund: testKey(t, 72),
		users:     []*ethkey.PrivateKey{testKey(t, 80), testKey(t, 81), testKey(t, 82)},
		attackers: []*ethkey.PrivateKey{testKey(t, 90), testKey(t, 91)},
		running:   map[*ethkey.PrivateKey]*Roles{},
	}
	s.testEnv = newEnvWith(t, func(g *chain.Genesis) {
		if delay > 0 {
			ledger.Bridges(g)[0].Delay = uint32(delay / time.Second)
			ledger.Bridges(g)[0].Assets[0].Limit = chain.NewAmount(30)
		}
	})
	s.reader = s.client(nil)
	s.followState()
	s.settle(s.approvers...)
	s.first = s.head()
	return s
}

func (s *attackSim) pick(keys []*ethkey.PrivateKey) *ethkey.PrivateKey {
	return keys[s.rand.IntN(len(keys))]
}

func (s *attackSim) number(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64) // "" means a zero balance
	return n
}

func (s *attackSim) newKey() *ethkey.PrivateKey {
	s.made++
	secret := ethsig.Keccak256(contract.Uint(s.made))
	k, err := ethkey.NewPrivateKey(secret[:])
	s.check(err)
	return k
}

// attempt sends a message that the chain may reject.
func (s *attackSim) attempt(key *ethkey.PrivateKey, message any) {
	s.Helper()
	if err := submitMessage(s.Context(), account{s.testEnv, key}, message); err != nil {
		if _, rejected := errors.AsType[*rejectedError](err); !rejected {
			s.Fatal(err)
		}
	}
}

// work runs one step of each honest role.
func (s *attackSim) work() { s.workFrom(1) }

// workFrom runs one step of each listener and approver starting at index first, and one step of a submitter. Errors are
// ignored, because the end of the run checks that the roles recover.
func (s *attackSim) workFrom(first int) {
	for i := first; i < listeners; i++ {
		s.stepAll("listener", s.listeners[i])
		s.stepAll("approver", s.approvers[i])
	}
	_ = s.step(s.role("submitter", devchain.Key(3)))
	s.mine()
}

func (s *attackSim) stepAll(role string, key *ethkey.PrivateKey) {
	if s.running[key] == nil {
		s.running[key] = s.roles(role, key)
	}
	for _, l := range s.running[key].loops {
		_ = s.step(l)
	}
}

// pass advances the external chain's clock.
func (s *attackSim) pass(d time.Duration) {
	s.external.AdvanceTime(d)
	s.mine()
}

// groups returns the operators' keys for n randomly chosen signer groups.
func (s *attackSim) groups(n int) []*ethkey.PrivateKey {
	groups := [][]*ethkey.PrivateKey{{s.processor}, s.listeners[1:], s.approvers[1:]}
	s.rand.Shuffle(len(groups), func(i, j int) { groups[i], groups[j] = groups[j], groups[i] })
	return slices.Concat(groups[:n]...)
}

// changeBridge replaces one signer's key or changes the limit, first on the contract and then on the baton chain. Later
// reorgs never undo the change. If the attacker controlled that signer, it also gets the new key.
func (s *attackSim) changeBridge(n uint64) {
	next := s.current()
	switch i := s.rand.IntN(listeners); n % 4 {
	case 0:
		next.processor = s.newKey()
	case 1:
		next.listeners[i] = s.newKey()
	case 2:
		next.approvers[i] = s.newKey()
	}
	m := s.rotation(next)
	if delay := s.bridge().Delay; n%4 == 3 && delay > 0 {
		m.Bridges[0].Assets[0].Limit = chain.NewAmount(n / 2)
	}
	by := s.groups(2)
	if s.guardState().PausedUntil > 0 {
		by = s.groups(3)
	}
	s.configure(m, by...)
	s.pass(simDelay)
	s.configure(m, by...)
	s.tellChain(m)
	s.processor = next.processor
	s.listeners = next.listeners
	s.approvers = next.approvers
	s.first = s.head()
}

// diverged reports whether the baton chain has executed events that the contract did not emit.
func (s *attackSim) diverged() bool { return s.vote().From > 0 }

// repair follows the procedure in the operator's guide: drop the false events, burn the attacker's funds, and cover the
// remaining shortfall with a deposit. It assumes that the operators control the processors during these votes.
func (s *attackSim) repair() {
	if s.diverged() {
		s.resolve()
	}
	s.listen()
	if s.bridge().Shortfalls[0].IsZero() {
		return
	}
	var list []ledger.Burn
	open, err := s.st.Withdrawals(testBridge, 0, 1000)
	s.check(err)
	for _, k := range s.attackers {
		if has := s.number(s.balance(k, "ETH")); has > 0 {
			list = append(list, ethOf(k, has))
		}
		for _, w := range open {
			if w.Account == accountOf(k) && !w.Amount.IsZero() {
				list = append(list, ledger.Burn{Withdrawal: w.ID, Asset: "ETH", Amount: w.Amount})
			}
		}
	}
	s.resolve(list...)
	if rest := s.number(s.bridge().Shortfalls[0].String()); rest > 0 {
		s.depositFor(1, s.fund, rest)
		s.listen()
		s.resolve(ethOf(s.fund, rest))
		s.covered += rest
	}
}

// withholdingProcessor is a compromised processor that keeps the approvals that it receives, instead of putting them on
// the chain.
type withholdingProcessor struct{ signatures map[uint64][]byte }

func (c withholdingProcessor) Send(_ context.Context, messages ...json.RawMessage) (api.Receipt, error) {
	var m struct{ Withdrawals []ledger.ApprovedWithdrawal }
	err := json.Unmarshal(messages[0], &m)
	for _, w := range m.Withdrawals {
		c.signatures[w.ID] = w.Signature[:]
	}
	return api.Receipt{}, err
}

// hoard combines one honest approver's signatures with the attacker's keys to make signed payments, and withholds them
// for later.
func (s *attackSim) hoard() {
	honest, liar := s.approvers[1], s.approvers[0]
	c := withholdingProcessor{map[uint64][]byte{}}
	l := s.role("approver", honest)
	l.step.(*approver).voter.Sender = c
	_ = s.step(l)
	open, err := s.st.Withdrawals(testBridge, 0, 100)
	s.check(err)
	for _, w := range open {
		for _, a := range w.Approvals {
			if a.Approver == honest.Address() {
				c.signatures[w.ID] = a.Signature[:]
			}
		}
		digest := s.st.WithdrawalDigest(s.bridge(), &w)
		local, second := s.processor.Sign(digest), liar.Sign(digest)
		pair := [][]byte{second[:], c.signatures[w.ID]}
		if pair[1] == nil {
			pair[1] = second[:]
		}
		if liar.Address().Compare(honest.Address()) > 0 {
			slices.Reverse(pair)
		}
		order := &ledger.SignedPaymentCall{Withdrawal: w, Signatures: slices.Concat(local[:], pair[0], pair[1])}
		s.hoarded = append(s.hoarded, contract.EncodeWithdraw(order))
	}
}

// spendHoard sends every withheld payment to the contract. It keeps a random subset to send again, because the contract
// may be delaying them.
func (s *attackSim) spendHoard() {
	for _, call := range s.hoarded {
		s.call(devchain.Key(4), &s.bridge().Contract, 0, call)
	}
	s.hoarded = slices.DeleteFunc(s.hoarded, func([]byte) bool { return s.rand.IntN(2) == 0 })
	s.mine()
}

// lieAlone tries to fabricate a deposit and pass a resolution with only the attacker's own keys, which are not enough.
func (s *attackSim) lieAlone(attacker *ethkey.PrivateKey, amount uint64) {
	b := s.bridge()
	e := ledger.Event{
		ID: b.Events + 1, At: b.At, Kind: ledger.KindDeposit, Account: accountOf(attacker),
		Amount: chain.NewAmount(amount),
	}
	s.attempt(s.listeners[0], ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{e}})
	m := ledger.ResolveMessage{Bridge: testBridge, Resolutions: b.Resolutions, From: 1}
	for _, k := range []*ethkey.PrivateKey{s.listeners[0], s.approvers[0], s.processor} {
		s.attempt(k, m)
	}
	if s.bridge().Resolutions != b.Resolutions {
		s.Fatal("B19: one group has resolved")
	}
}

// lieAsQuorum makes a quorum of the listeners fabricate an event, and the attacker's accounts try to withdraw.
func (s *attackSim) lieAsQuorum(attacker *ethkey.PrivateKey, amount uint64) {
	b := s.bridge()
	e := ledger.Event{Kind: ledger.KindDeposit, Account: accountOf(attacker), Amount: chain.NewAmount(amount)}
	if amount%4 == 1 {
		e = ledger.Event{Kind: ledger.KindConfigured, Version: b.Version}
	} else if amount%3 == 0 {
		e = ledger.Event{Kind: ledger.KindDone, Payout: s.payout(b.NextWithdrawal - 1), Paid: amount%2 == 0}
		if w, _ := s.st.Withdrawal(testBridge, b.NextWithdrawal-1); w != nil {
			e.To = w.To
			e.Amount, e.Gross = w.Amount, w.Gross
		}
	}
	e.ID = b.Events + 1
	e.At = b.At
	for _, k := range s.listeners[:quorum] {
		s.attempt(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{e}})
	}
	_ = s.transfer(attacker, s.pick(s.attackers), 1+amount/2) // the balance may be too low
	for _, k := range s.attackers {
		s.attempt(k, ethWithdrawal(k, 1+amount/4))
	}
}

// restoreApprover starts an approver on a state forged by the processors, in which the attacker has a copy of a user's
// account.
func (s *attackSim) restoreApprover(attacker *ethkey.PrivateKey) {
	before := s.st
	if user := s.pick(s.users); s.balance(user, "ETH") != "" {
		s.forge(user, attacker)
		open := s.open()
		s.attempt(attacker, ethWithdrawal(attacker, 1))
		s.note(sawForgery, s.open() > open)
		s.hoard()
	}
	s.st = before
	s.unexecuted = nil
}

// deceiveApprover runs the last approver against a provider that confirms whatever event history the baton chain has.
func (s *attackSim) deceiveApprover() {
	b := s.bridge()
	s.withProvider("eth_call", func(params string) any {
		if !strings.Contains(params, fmt.Sprintf("%x", contract.EncodeHistoryUpTo(b.Events))) {
			return nil
		}
		return ethwire.Data(slices.Concat(contract.Uint(0), contract.Uint(b.Events), b.History[:]))
	}, func() {
		before := s.st.Height()
		_ = s.step(s.role("approver", s.approvers[2]))
		s.note(sawDeception, s.st.Height() > before)
	})
}

// wantLoss checks that the watchers report a loss of at least amount, unless the chains have diverged.
func (s *attackSim) wantLoss(effect string, amount uint64) {
	if amount == 0 || s.diverged() {
		return
	}
	s.note(effect, true)
	if m := s.watchContract(); m["bridge_surplus"] > float64(s.spare)-float64(amount) {
		s.Fatalf("B22: %s of %d wei: %v", effect, amount, m)
	}
}

// rob uses stolen processor and approver keys to make a payment with an ID close to the next withdrawal's. It then
// checks that those keys cannot pass a resolution.
func (s *attackSim) rob(amount uint64) {
	before := s.number(s.held(ethsig.Address{}, theftAddress))
	s.steal(s.bridge().NextWithdrawal-1+amount%3, amount/4)
	s.wantLoss(sawTheft, s.number(s.held(ethsig.Address{}, theftAddress))-before)
	b := s.bridge()
	for _, k := range slices.Concat(s.groupKeys()[1:]...) {
		s.attempt(k, ledger.ResolveMessage{Bridge: testBridge, Resolutions: b.Resolutions, From: 1})
	}
	if s.bridge().Resolutions != b.Resolutions {
		s.Fatal("B19: two groups have resolved")
	}
}

// loseBlocks makes a withdrawal, and then restores the chain from a backup that predates it. The contract may already
// have paid the withdrawal.
func (s *attackSim) loseBlocks(user *ethkey.PrivateKey) {
	backup, id := s.st, s.bridge().NextWithdrawal
	s.attempt(user, ethWithdrawal(user, 2))
	s.work()
	s.work()
	end, err := s.st.WithdrawalResult(testBridge, id)
	s.check(err)
	s.st = backup
	// Use up the nonce. These transactions have no salt, so a later withdrawal of 2 would replay the lost one.
	s.attempt(user, map[string]string{"type": chain.Noop})
	clear(s.running)
	if end != nil && end.Outcome == ledger.OutcomePaid {
		s.wantLoss(sawLostPayment, 2)
	}
}
