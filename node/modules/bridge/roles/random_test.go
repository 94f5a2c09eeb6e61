package roles

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// The effects that the simulation's actions can have. Many actions are rejected, so the test measures its coverage by
// counting the effects that it observes on the two chains.
const (
	sawPayment     = "a payment"
	sawHoard       = "an end of a withdrawal by a hoarded signed call"
	sawForgery     = "a withdrawal in a forged state"
	sawLie         = "an invented event"
	sawFork        = "a fork of an executed event"
	sawResolution  = "a resolution"
	sawPause       = "a pause"
	sawHold        = "a held payment"
	sawLatePayment = "a payment after the delay"
	sawStop        = "a stop of a held payment"
	sawKeys        = "new keys on both chains"
	sawLimit       = "a new limit on both chains"
	sawTheft       = "a theft with stolen keys"
	sawLostPayment = "a restore without a paid withdrawal"
	sawDeception   = "an approval by a lying provider"
	sawEmpty       = "empty answers about waiting events"
)

var effects = []string{
	sawPayment, sawHoard, sawForgery, sawLie, sawFork, sawResolution, sawPause, sawHold, sawLatePayment,
	sawStop, sawKeys, sawLimit, sawTheft, sawLostPayment, sawDeception, sawEmpty,
}

func (s *attackSim) note(effect string, happened bool) {
	if happened {
		s.happened[effect]++
	}
}

// contractState is a snapshot of the contract's state.
type contractState struct {
	evm.GuardState
	events uint64
	held   chain.Amount
}

func (s *attackSim) look() (v contractState) {
	c := s.reader
	h, err := c.Holdings(s.Context(), []ethsig.Address{{}})
	s.check(err)
	v = contractState{events: h.Events, held: h.Amounts[ethsig.Address{}]}
	v.GuardState, err = c.GuardState(s.Context())
	s.check(err)
	return v
}

// observe calls f, which must not cause a reorg, and records its effects on the contract.
func (s *attackSim) observe(f func()) {
	was := s.look()
	f()
	is := s.look()
	s.note(sawPayment, is.held.Cmp(was.held) < 0)
	s.note(sawPause, is.Paused() && !was.Paused())
	s.note(sawHold, is.HeldUntil > was.HeldUntil)
	s.note(sawLatePayment, was.HeldUntil != 0 && is.HeldUntil == 0 && is.Stops == was.Stops)
	s.note(sawStop, was.HeldUntil != 0 && is.Stops > was.Stops)
}

// action is something that the users, the operators, the attacker or the external chain do.
type action int

const (
	doDeposit action = iota
	doWithdraw
	doWork
	doPass
	doRepair
	doLieAlone
	doLieAsQuorum
	doFork
	doHoard
	doSpendHoard
	doRestore
	doRestart
	doPause
	doStop
	doChange
	doRob
	doLoseBlocks
	doDeceive
	doRespondEmpty
	actions
)

// weightedActions returns the actions to choose from in one run, each repeated according to its weight. The weights of
// the faults and attacks vary between runs, because the bridge would hardly ever pay if all of them were frequent at
// once.
func (s *attackSim) weightedActions() (deck []action) {
	usual := map[action]int{doDeposit: 4, doWithdraw: 6, doWork: 12, doPass: 4, doRepair: 3, doChange: 1}
	for a := range actions {
		deck = append(deck, slices.Repeat([]action{a}, usual[a]+s.rand.IntN(3))...)
	}
	return deck
}

func (s *attackSim) act(a action) {
	b := s.bridge()
	user := s.rand.IntN(len(s.users))
	attacker := s.pick(s.attackers)
	amount := 1 + s.rand.Uint64N(100)
	switch a {
	case doDeposit:
		s.depositFor(5+user, s.users[user], amount)
	case doWithdraw:
		s.withdrawSome(s.users[user], amount)
	case doPass:
		s.pass(tick * time.Duration(1+amount%4))
	case doRepair:
		s.observe(s.repair)
		s.note(sawResolution, s.bridge().Resolutions > b.Resolutions)
	case doLieAlone:
		s.lieAlone(attacker, amount)
	case doLieAsQuorum:
		s.lieAsQuorum(attacker, amount)
		s.note(sawLie, s.bridge().Events > b.Events)
	case doFork:
		agreed := !s.diverged()
		s.spare = s.covered
		s.external.Reorg(s.rand.Uint64N(s.head()-s.first+1)>>s.rand.IntN(4), amount%2 == 0)
		s.mine()
		s.note(sawFork, agreed && s.diverged())
	case doHoard:
		s.withdrawSome(s.users[user], amount)
		s.hoard()
		if amount%2 == 0 {
			s.act(doSpendHoard)
		}
	case doSpendHoard:
		before := s.look().events
		s.spendHoard()
		s.note(sawHoard, s.look().events > before)
	case doRestore:
		s.restoreApprover(attacker)
	case doRestart:
		delete(s.running, s.pick(s.current().all()))
	case doPause:
		s.observe(func() { s.guard(ledger.EmergencyPause, s.groups(1)...) })
		s.work()
		s.pass(simDelay + 24*time.Hour)
	case doStop:
		s.observe(func() { s.guard(ledger.EmergencyStop, s.groups(1)...) })
	case doChange:
		s.changeBridge(amount)
	case doRob:
		s.rob(amount)
	case doLoseBlocks:
		s.loseBlocks(s.users[user])
	case doDeceive:
		s.lieAsQuorum(attacker, amount)
		s.deceiveApprover()
	case doRespondEmpty:
		s.workWithEmptyResponses([]string{"eth_getLogs", "eth_call"}[amount%2])
		s.note(sawEmpty, s.look().events > s.bridge().Events)
	default:
		s.observe(s.work)
	}
}

func (s *attackSim) withdrawSome(user *ethkey.PrivateKey, amount uint64) {
	s.attempt(user, ethWithdrawal(user, 1+min(s.number(s.balance(user, "ETH")), amount)/2))
}

// quiet reports whether both chains agree on the events, and the bridge is not stopped.
func (s *attackSim) quiet() bool {
	b := s.bridge()
	return !b.Stopped() && s.look().events == b.Events && !s.diverged()
}

// until runs all roles and the operators' repair procedure, and advances time, until the chains are quiet and done
// returns true.
func (s *attackSim) until(what string, done func() bool) {
	s.Helper()
	for range 50 {
		s.repair()
		s.workFrom(0)
		s.workFrom(0)
		if s.quiet() && done() {
			return
		}
		s.pass(3 * tick)
	}
	s.Fatalf("wait until %s: %d withdrawals are open\nchain: %+v\ncontract: %+v\nsubmitter: %v", what, s.open(),
		s.bridge(), s.look(), s.step(s.role("submitter", devchain.Key(3))))
}

// finish ends the attack, and makes every account withdraw its whole balance.
func (s *attackSim) finish() {
	s.spendHoard()
	s.until("the chains agree", func() bool { return true })
	s.until("all are paid", func() bool {
		for _, k := range slices.Concat(s.users, s.attackers) { // retries returned withdrawals
			if has := s.number(s.balance(k, "ETH")); has > 0 {
				s.must(k, ethWithdrawal(k, has))
			}
		}
		return s.open() == 0
	})
	s.spendHoard()
	s.until("the last loss is covered", func() bool { return true })
}

// checkInvariants checks the bridge's guarantees at the end of a run, and returns the first violation.
func (s *attackSim) checkInvariants() error {
	deposited := map[chain.PublicKey]uint64{}
	held, err := s.reader.Holdings(s.Context(), nil)
	s.check(err)
	var events eventBacklog
	s.check(events.refresh(s.Context(), &api.Bridge{}, s.reader, held))
	for _, e := range events {
		deposited[e.Account] += s.number(e.Amount.String())
	}
	excess := s.number(s.held(ethsig.Address{}, theftAddress)) // plus double payments and reorged deposits, below
	for _, k := range slices.Concat(s.users, s.attackers) {
		in, out := deposited[accountOf(k)], s.number(s.held(ethsig.Address{}, k.Address()))
		if out < in || in == 0 && out > s.spare && slices.Contains(s.attackers, k) {
			return fmt.Errorf("%s has deposited %d and received %d", k.Address(), in, out)
		}
		excess += out - in
	}
	a := s.audit()
	surplus := s.number(a.Assets[0].Surplus)
	lost := deposited[accountOf(s.fund)] - s.number(s.balance(s.fund, "ETH"))
	if !*a.Backed || surplus > s.spare || lost != excess+surplus {
		return fmt.Errorf("the fund has lost %d for %d: %+v", lost, excess, a)
	}
	return nil
}

// runAttackSim runs one simulation, and adds its effects to happened. For every fourth seed, the contract has no delay.
func runAttackSim(t *testing.T, seed uint64, happened map[string]int) {
	t.Helper()
	delay := simDelay
	if seed%4 == 3 {
		delay = 0
	}
	s := newAttackSim(t, seed, delay)
	s.happened = happened
	keys, limit := s.current().all(), s.bridge().Assets[0].Limit
	deck := s.weightedActions()
	for range 150 {
		s.act(deck[s.rand.IntN(len(deck))])
	}
	s.finish()
	s.check(s.checkInvariants())
	s.note(sawKeys, !slices.Equal(s.current().all(), keys))
	s.note(sawLimit, delay > 0 && s.bridge().Assets[0].Limit != limit)
}

var simSeeds = flag.Uint64("siege.seeds", 12, "minimum number of seeds for TestRandomAttacks")

// TestRandomAttacks runs random attacks against the bridge. The contract must pay the attackers nothing, and must pay
// each user at least the deposits that are final on the external chain. The operators' fund must cover exactly the
// remaining losses. Watchers must report every payment that the chain did not order.
//
// The seed does not determine the order of concurrent payments, so the test tries additional seeds while some effect
// has not been observed.
func TestRandomAttacks(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	seeds := *simSeeds
	happened := map[string]int{}
	complete := true // false if -run skips a seed
	for seed := uint64(0); seed < seeds || complete && len(happened) < len(effects) && seed < 2*seeds+20; seed++ {
		ran := false
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			ran = true
			runAttackSim(t, seed, happened)
		})
		complete = complete && ran
	}
	for _, effect := range effects {
		t.Logf("%4d times %s", happened[effect], effect)
		if complete && happened[effect] == 0 {
			t.Errorf("no run had %s", effect)
		}
	}
}
