package checker_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/sim/histories"
)

// fixture is a chain along with a correct client history for it. Each block contains one payment from the first account
// to the second.
type fixture struct {
	accounts []load.Account
	fund     map[string]uint64
	chain    *checker.Chain
	ops      []load.Op
}

func newFixture() *fixture {
	s := &fixture{fund: map[string]uint64{}, chain: checker.NewChain()}
	for _, name := range []string{"aaaaaaaa", "bbbbbbbb"} {
		s.accounts = append(s.accounts, load.Account{Pub: name})
		s.fund[name] = load.StartBalance
	}
	return s
}

// pay adds a block with a payment of 1 from account 0 to account 1. The client sent it at time call and received the
// response at time end.
func (f *fixture) pay(call, end time.Duration) *load.Op {
	r := f.chain.Pay(f.accounts[0].Pub, f.accounts[1].Pub)
	f.ops = append(f.ops, load.Op{
		Kind: load.Transfer, To: 1, Amount: 1, Nonce: uint64(r.Height - 1), Hash: r.Hash, Call: call, Return: end,
		Outcome: load.Done, Receipt: r,
	})
	return &f.ops[len(f.ops)-1]
}

// read adds a read of account 1 at a height.
func (f *fixture) read(call, end time.Duration, height uint64) *load.Op {
	f.ops = append(f.ops, load.Op{
		Client: 9, Kind: load.Read, Account: 1, Call: call, Return: end, Outcome: load.Done,
		GotBalance: load.StartBalance + height, GotHeight: height,
	})
	return &f.ops[len(f.ops)-1]
}

func (f *fixture) verdicts() map[string]*checker.Verdict {
	return map[string]*checker.Verdict{
		"receipts":  f.chain.CheckReceipts(f.ops, nil),
		"witness":   f.chain.CheckOrder(f.ops, f.accounts, f.fund),
		"porcupine": histories.CheckLinearizable(f.ops, 1, 2, f.chain, 10*time.Second),
	}
}

// caught requires that the named checks fail and all others pass.
func (f *fixture) caught(t *testing.T, want ...string) {
	t.Helper()
	for name, v := range f.verdicts() {
		failed := v.Result == checker.Fail
		if failed != strings.Contains(strings.Join(want, " "), name) || v.Result == checker.Inconclusive {
			t.Errorf("%s: %s %q", name, v.Result, v.Violations)
		}
	}
}

func TestAnHonestHistoryPasses(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	s.read(12, 20, 1)
	s.pay(15, 40)
	s.read(16, 18, 1)
	s.read(41, 45, 2)
	s.caught(t)
}

func TestALostPaymentIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	s.chain = checker.NewChain()
	s.caught(t, "receipts")
}

// receiptNode is a node that serves only receipts.
type receiptNode struct {
	checker.Reader
	receipts map[block.Hash]client.Receipt
}

func (n receiptNode) Receipt(_ context.Context, hash block.Hash) (client.Receipt, error) {
	if r, found := n.receipts[hash]; found {
		return r, nil
	}
	return client.Receipt{}, errors.New("not found")
}

func TestALostOldestReceiptIsFound(t *testing.T) {
	s := newFixture()
	node := receiptNode{receipts: map[block.Hash]client.Receipt{}}
	for range 100 {
		op := s.pay(0, 10)
		op.Receipt.Events = `[{"type":"transfer"}]`
		node.receipts[op.Hash] = op.Receipt
	}
	first := s.ops[0].Receipt
	slices.Reverse(s.ops)
	check := func(want checker.Result) {
		t.Helper()
		if v := checker.CheckOldestReceipts(t.Context(), s.ops, []checker.Source{{Client: node}}); v.Result != want {
			t.Errorf("got %+v, want %s", v, want)
		}
	}
	check(checker.Pass)
	first.Events = ""
	node.receipts[first.Hash] = first
	check(checker.Fail)
	delete(node.receipts, first.Hash)
	check(checker.Fail)
}

func TestAMovedPaymentIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10).Receipt.BlockHash = block.Hash{1}
	s.caught(t, "receipts")
}

func TestARejectedPaymentInTheChainIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10).Outcome = load.Rejected
	s.caught(t, "receipts")
}

// A rejected payment that is submitted again may be executed.
func TestARejectedPaymentMayBeSubmittedAgain(t *testing.T) {
	s := newFixture()
	op := *s.pay(30, 40)
	op.Call = 0
	op.Return = 20
	op.Outcome = load.Rejected
	s.ops = append(s.ops, op)
	s.caught(t)
	s.ops[1].Call = 50
	s.ops[1].Return = 60
	s.caught(t, "receipts")
}

func TestUnknownTransactionIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	s.ops = nil
	s.caught(t, "receipts")
}

func TestAStaleReadIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	s.read(11, 20, 0)
	s.caught(t, "witness", "porcupine")
}

func TestNonMonotonicReadsAreFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 100)
	s.read(11, 20, 1)
	s.read(21, 30, 0)
	s.caught(t, "witness", "porcupine")
}

func TestAReadOfAnotherStateIsFound(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	s.read(20, 30, 1).GotBalance++
	s.caught(t, "witness", "porcupine")
}

func TestOrderAgainstRealTimeIsFound(t *testing.T) {
	s := newFixture()
	s.pay(50, 60)
	s.pay(0, 10)
	s.caught(t, "witness", "porcupine")
}

// A payment with an unknown outcome may or may not have taken effect.
func TestPaymentWithoutResponse(t *testing.T) {
	s := newFixture()
	s.pay(0, 10)
	op := s.pay(20, 90)
	op.Outcome = load.Unknown
	s.read(30, 40, 1)
	s.read(50, 60, 2)
	s.caught(t)
}
