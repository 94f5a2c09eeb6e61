//go:build faults

package statemachine

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// Each of these invalid transactions is accepted when the rule that rejects it is disabled.
func TestMutationTransactions(t *testing.T) {
	ws := newWallets(2)
	for _, c := range []struct {
		rule Fault
		tx   func() string
	}{
		{FaultPadding, func() string {
			return string(ws[0].transfer(0, ws[1].pub, "1").Payload) + strings.Repeat(" ", 10_000)
		}},
		{FaultAnyGenesis, func() string { return string(ws[0].naming(strings.Repeat("0", 64), ws[1].pub).Payload) }},
	} {
		e := newExecutor(t, testGenesis(ws))
		raw := ws[0].sign(c.tx())
		if _, err := e.Parse(raw); err == nil {
			t.Errorf("%s: accepted with the rule", c.rule)
		}
		e.Break(c.rule)
		if _, err := e.Parse(raw); err != nil {
			t.Errorf("%s: refused without the rule: %v", c.rule, err)
		}
	}
	e := newExecutor(t, testGenesis(ws))
	e.Break(FaultUnsafeSender)
	if _, err := e.Parse(forgeTransfer(t, ws[1].pub)); err != nil {
		t.Errorf("%s: a signature without a private key is refused without the rule: %v", FaultUnsafeSender, err)
	}
}

// Each of these invalid upgrade blocks is accepted when the rule that rejects it is disabled.
func TestMutationUpgrades(t *testing.T) {
	ws := newWallets(1)
	proposed := func(e *Executor) *State {
		_, s, err := e.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		_, s = step(t, e, s, processor, UpgradeMessage{Type: ProposeUpgrade, Version: "b"})
		_, s = step(t, e, s, listener[0], UpgradeMessage{Type: ConfirmUpgrade, Version: "b", ProposedAt: 1})
		return s
	}
	initiate, activate := UpgradeMessage{Type: InitiateUpgrade, Version: "b"},
		UpgradeMessage{Type: ActivateUpgrade, Version: "b"}
	for rule, breaks := range map[Fault]func(e *Executor) bool{
		FaultAnyCode: func(e *Executor) bool { // the new code executes an old block
			_, s, _ := mustBuild(t, e, proposed(e), mustParse(t, e, ws[0].messages(0, 0, `{"type":"time"}`))...)
			return appValue(t, s, "by") != s.ChainVersion()
		},
		FaultAfterInitiate: func(e *Executor) bool {
			s := proposed(e)
			_, _, results := mustBuild(t, e, s, upgradeTx(t, e, s, processor, initiate),
				mustParse(t, e, ws[0].messages(0, 0, `{"type":"add"}`))[0])
			return results[1].Outcome == OutcomeIncluded
		},
		FaultNoActivate: func(e *Executor) bool {
			_, s := step(t, e, proposed(e), processor, initiate)
			b, _, _ := mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 0, `{"type":"add"}`))...)
			return b != nil
		},
		FaultReuseVersion: func(e *Executor) bool {
			_, s := step(t, e, proposed(e), processor, initiate)
			_, s = step(t, e, s, processor, activate)
			b, _, _ := mustBuild(t, e, s,
				upgradeTx(t, e, s, processor, UpgradeMessage{Type: ProposeUpgrade, Version: "a"}))
			return b != nil
		},
	} {
		e := newExecutor(t, upgradeGenesis(ws), version("b"), version("a"))
		if breaks(e) {
			t.Errorf("%s: broken with the rule", rule)
		}
		e = newExecutor(t, upgradeGenesis(ws), version("b"), version("a"))
		e.Break(rule)
		if !breaks(e) {
			t.Errorf("%s: holds without the rule", rule)
		}
	}
}

func TestMutationKeys(t *testing.T) {
	ws := newWallets(2)
	for rule, tx := range map[Fault]func(e *Executor, s *State) *Tx{
		FaultAnyGrant: func(e *Executor, s *State) *Tx { return rotationTo(t, e, s, ws[0], ws[1], 0, 1) },
		FaultAnySigner: func(e *Executor, _ *State) *Tx {
			return mustParse(t, e, forAccount(ws[0].pub, 0, transferJSON(ws[1].pub, chain.NativeAsset, "1"), ws[1]))[0]
		},
	} {
		for _, off := range []bool{false, true} {
			e, s := newChain(t, testGenesis(ws))
			if off {
				e.Break(rule)
			}
			if b, _, _ := mustBuild(t, e, s, tx(e, s)); (b != nil) != off {
				t.Errorf("%s off: %t, a stranger's transaction is executed: %t", rule, off, b != nil)
			}
		}
	}
}

// A follower accepts each of these forged blocks when the rule that rejects it is disabled. TestForgedLoadsAreRefused
// verifies that they are normally rejected.
func TestMutationLoads(t *testing.T) {
	ws := newWallets(1)
	blocks := forgedLoads(t, ws)
	for name, rule := range map[string]Fault{
		"refused answer": FaultUncheckedAnswer, "no answers": FaultIgnoredLoad, "unused answer": FaultAnyAnswers,
		"stranger": FaultAnyAnswers,
	} {
		e, s := newChain(t, testGenesis(ws), newOracleApp())
		e.Break(rule)
		if _, err := e.Apply(s, blocks[name]); err != nil {
			t.Errorf("%s is refused without %s: %v", name, rule, err)
		}
	}
}

func TestMutationScheduled(t *testing.T) {
	for name, rule := range map[string]Fault{
		"client first": FaultClientFirst, "second first": FaultAnyTimer, "false failure": FaultFalseFailure,
		"other account": FaultAnyTimekeeper, "other message": FaultAnyTimekeeper,
	} {
		l := newTimedChain(t, newSchedulerApp("a"))
		accepted := wrongBlocks(l)[name]
		if l.follower.Break(rule); !accepted() {
			t.Errorf("%s is refused without the rule %s", name, rule)
		}
	}

	l := newTimedChain(t, newSchedulerApp("a"))
	l.leader.Break(FaultUnboundedDue)
	l.send(plan{In: 1, Text: "a", Count: maxScheduled + 1})
	if b, _, _ := mustBuild(t, l.leader, l.state); len(b.Txs) <= maxScheduled || l.accepts(time.Second, b.Txs...) {
		t.Errorf("%s: a block with %d transactions, or a follower accepts it", FaultUnboundedDue, len(b.Txs))
	}

	l.leader.Break(FaultStrangerPostpones)
	forged := mustParse(t, l.leader, l.timerTx(`{"type":"run_timer","timer":1,"postponed":"by a stranger"}`))
	if b, _, _ := mustBuild(t, l.leader, l.state, forged...); b == nil {
		t.Errorf("%s: refused without the rule", FaultStrangerPostpones)
	}
}

func TestMutationMigration(t *testing.T) {
	l := stuckMigration(t)
	l.leader.Break(FaultDropMigration)
	l.follower.Break(FaultDropMigration)
	if fault := l.upgrade("c"); fault != nil {
		t.Errorf("%s: refused without the rule: %v", FaultDropMigration, fault)
	}
}

func TestMutationIndex(t *testing.T) {
	m, ctx := newItemMaps(), newContext()
	callOf(ctx).overlay.code = &appCode{faults: []Fault{Fault(chain.FaultStaleIndex)}}
	must(t, m.items.Set(ctx, itemKey{}, item{"a", 1}))
	must(t, m.items.Set(ctx, itemKey{}, item{"b", 1}))
	if p, err := m.byRank.Page(ctx, chain.All(), "", 0); err != nil || len(p.Entries) != 2 {
		t.Errorf("%s: the index is right without the rule: %v, %v", chain.FaultStaleIndex, p, err)
	}
}

func TestUpgradesBypassAdmit_Mutation(t *testing.T) {
	e, s, txs := brokenAdmitChain(t)
	e.Break(FaultAdmitRoles)
	if b, _, _ := mustBuild(t, e, s, txs...); b != nil {
		t.Error("without the rule a broken Admit must prevent the upgrade")
	}
}

// Each check holds normally, and fails when its part of rule T8 is disabled.
func TestMutationIdempotencyKeys(t *testing.T) {
	ws := newWallets(2)
	payAll := transferJSON(ws[1].pub, chain.NativeAsset, "1000")
	refusesReuse := func(e *Executor, _ *State) bool { return !acceptsReusedKey(t, e, ws, true) }
	for rule, holds := range map[Fault]func(e *Executor, s *State) bool{
		FaultKeyReuse:    refusesReuse,
		FaultNoKeyRecord: refusesReuse,
		FaultKeyCheckedLast: func(e *Executor, s *State) bool { // the retry of a payment is not called an overdraft
			_, _, results := mustBuild(t, e, s, mustParse(t, e, ws[0].keyed(0, "k", payAll), ws[0].keyed(1, "k", payAll))...)
			return results[1].Err.Kind == KeyUsed
		},
		FaultCancelLooksExecuted: func(e *Executor, s *State) bool {
			_, s, _ = mustBuild(t, e, s, mustParse(t, e, ws[0].keyed(0, "k", cancelJSON))...)
			return storedRecord(t, s, ws[0].pub, "k").Canceled
		},
		FaultPrivilegedKey: func(e *Executor, _ *State) bool {
			_, err := e.Parse(keyedProposal())
			return err != nil
		},
	} {
		for _, off := range []bool{false, true} {
			e, s := newChain(t, testGenesis(ws))
			if off {
				e.Break(rule)
			}
			if holds(e, s) == off {
				t.Errorf("%s off: %t, but the check holds: %t", rule, off, off)
			}
		}
	}
}
