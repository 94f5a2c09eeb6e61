package statemachine

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

const (
	refundJSON = `{"type":"refund"}`
	noteJSON   = `{"type":"put","key":"note"}`
	dropJSON   = `{"type":"drop","key":"note"}`
)

// groupWatch records the order group that a supervisor would blame if the process crashed now.
type groupWatch struct{ running block.Hash }

func (g *groupWatch) spec(t *testing.T) BuildSpec {
	t.Helper()
	return BuildSpec{Watch: &BuildMonitor{
		Context:   t.Context(),
		OnExecute: func(*RunningTx) { g.running = block.Hash{} },
		OnGroup:   func(id block.Hash) { g.running = id },
	}}
}

func vetoOnly(blamed block.Hash) func(block.Hash) string {
	return func(id block.Hash) string { return map[block.Hash]string{blamed: "poison"}[id] }
}

// Each case blames the group that is running at one point of an order's execution, and checks which orders a leader
// then refuses.
func TestOrderGroupVeto(t *testing.T) {
	ws := newWallets(2)
	var watch groupWatch
	seen := map[string]block.Hash{}
	e, s := newChain(t, shopGenesis(ws), newShop(
		chain.OnAdmit(func(*chain.Context, chain.TxInfo) error { seen["admission"] = watch.running; return nil }),
		chain.On("refund", func(*chain.Context, struct{}) error { seen["handler"] = watch.running; return nil }),
	))
	order := func(messages ...string) *block.Tx { return ws[0].keyed(0, "later", strings.Join(messages, ",")) }
	orders := map[string]*block.Tx{
		"refund":          order(refundJSON),
		"refunds":         order(refundJSON, refundJSON, refundJSON),
		"mixed refund":    order(dropJSON, cancelJSON, refundJSON),
		"note":            order(noteJSON),
		"mixed note":      order(noteJSON, dropJSON),
		"cancellation":    order(cancelJSON),
		"no key":          ws[0].messages(0, 0, refundJSON),
		"another account": ws[1].keyed(0, "later", noteJSON+","+refundJSON),
	}
	const mixed, withRefund = noteJSON + "," + refundJSON + "," + dropJSON, "refund;refunds;mixed refund"
	for _, c := range []struct{ messages, step, refused string }{
		{refundJSON, "handler", withRefund},
		{mixed, "handler", withRefund},
		{refundJSON + "," + refundJSON, "admission", withRefund},
		{mixed, "admission", "mixed refund;mixed note"},
	} {
		_, _, _, err := e.Build(s, watch.spec(t), mustParse(t, e, ws[0].keyed(0, "first", c.messages)))
		must(t, err)
		spec := BuildSpec{Veto: vetoOnly(seen[c.step])}
		for name, raw := range orders {
			_, _, results, err := e.Build(s, spec, mustParse(t, e, raw))
			must(t, err)
			want, fault := strings.Contains(";"+c.refused+";", ";"+name+";"), results[0].Err
			if (fault != nil) != want || want && (!fault.Retryable || fault.AppCode != codeAppFailed) {
				t.Errorf("after a crash in the %s of %s, %q got %+v; want a retryable rejection: %t",
					c.step, c.messages, name, fault, want)
			}
		}
	}
}

// Refusing a group neither hides the record of an order that has been executed, nor closes the block.
func TestOrderGroupVetoServesOthers(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, shopGenesis(ws), newShop())
	_, s, _ = mustBuild(t, e, s, mustParse(t, e, ws[0].keyed(0, "done", noteJSON))...)
	txs := mustParse(t, e, ws[0].keyed(1, "done", noteJSON), ws[0].keyed(1, "open", noteJSON),
		ws[1].keyed(0, "open", noteJSON))
	spec := new(groupWatch).spec(t)
	group := txs[0].groupID(s.ChainVersion(), "put")
	spec.Veto = vetoOnly(group)
	_, _, results, err := e.Build(s, spec, txs)
	must(t, err)
	wantKeyUsed(t, "the executed order", results[0].Err, storedRecord(t, s, ws[0].pub, "done"))
	if results[1].Outcome != OutcomeRejected || results[2].Outcome != OutcomeIncluded {
		t.Errorf("got %+v, want the open order rejected and the other account's order included", results[1:])
	}
	if account, ok := GroupAccount(group, s.ChainVersion()); !ok || account != txs[0].Sender().String()[:16] {
		t.Errorf("the group's id reveals the account %q, %t", account, ok)
	}
	if _, ok := GroupAccount(group, "s2"); ok {
		t.Error("the group is still reported after an upgrade")
	}
	if txs[0].groupID("s2", "put") == group {
		t.Error("the group is the same in the next version, so an upgrade would not lift the veto")
	}
}

// An oracle request belongs to the group of the message that makes it. A transaction without a key has no group.
func TestOracleRequestNamesItsGroup(t *testing.T) {
	ws := newWallets(2)
	app := newShop(chain.On("refund", func(ctx *chain.Context, _ struct{}) error {
		_, err := ctx.Load("price")
		return err
	}))
	app.Loader = struct{ chain.Loader }{} // never called, because there is no response yet
	e, s := newChain(t, shopGenesis(ws), app)
	txs := mustParse(t, e, ws[0].keyed(0, "k", noteJSON+","+refundJSON+","+dropJSON), ws[1].messages(0, 0, refundJSON))
	spec := new(groupWatch).spec(t)
	spec.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	_, _, results, err := e.Build(s, spec, txs)
	must(t, err)
	for i, want := range []block.Hash{txs[0].groupID(s.ChainVersion(), "refund"), {}} {
		if got := results[i]; got.Outcome != OutcomeLoading || got.Group != want {
			t.Errorf("transaction %d: got %+v, want a request by the group %v", i, got, want)
		}
	}
}
