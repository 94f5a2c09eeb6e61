//go:build faults

package chain

import (
	"strings"
	"testing"
)

// Each of these transactions is accepted when its rule is switched off.
func TestNegativeTransactions(t *testing.T) {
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

// Without its rule, each of these blocks of a switch is accepted.
func TestNegativeUpgrades(t *testing.T) {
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

func TestNegativeKeys(t *testing.T) {
	ws := newWallets(2)
	for rule, tx := range map[Fault]func(e *Executor, s *State) *Tx{
		FaultAnyGrant: func(e *Executor, s *State) *Tx { return rotationTo(t, e, s, ws[0], ws[1], 0, 1) },
		FaultAnySigner: func(e *Executor, _ *State) *Tx {
			return mustParse(t, e, forAccount(ws[0].pub, 0, transferJSON(ws[1].pub, NativeAsset, "1"), ws[1]))[0]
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
