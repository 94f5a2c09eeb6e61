package bridge

import (
	"errors"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

func (w *world) lookup() *Lookup {
	return NewLookup(LookupConfig{
		Providers: map[string]evm.Config{testBridge: {URLs: []string{w.url}, Finality: w.finality}},
	})
}

// described returns the bridge as the API has it.
func (w *world) described() *api.Bridge {
	b := w.bridge()
	return &api.Bridge{
		Name: b.Name, ChainID: b.ChainID, Contract: b.Contract.String(), Events: b.Events, At: b.At, History: b.History,
		Assets: []api.BridgeAsset{{Asset: "ETH", Token: ethsig.Address{}.String()}},
	}
}

// depositTx deposits 100 ETH for the user, and returns the transaction.
func (w *world) depositTx() block.Hash {
	w.Helper()
	var text string
	var err error
	w.mining(func() {
		text, err = w.client(devchain.Key(0)).Deposit(w.Context(), chain.EVMAccount(w.user.Address()), ethsig.Address{},
			chain.NewAmount(100))
	})
	tx, notHash := block.ParseHash(strings.TrimPrefix(text, "0x"))
	if err := errors.Join(err, notHash); err != nil {
		w.Fatal(err)
	}
	return tx
}

func (w *world) wantDeposit(tx block.Hash, want api.DepositState) api.Deposit {
	w.Helper()
	d, err := w.lookup().Deposit(w.Context(), w.described(), tx)
	if err != nil || d.State != want {
		w.Fatalf("%+v, %v, want %s", d, err, want)
	}
	return d
}

func TestStatesOfADeposit(t *testing.T) {
	w := newWorld(t)
	w.finality = "1000"
	w.wantDeposit(block.Hash{1}, api.DepositPending)
	tx := w.depositTx()
	for range 250 {
		w.mine()
	}
	w.wantDeposit(tx, api.DepositFinal)
	w.settle()
	d := w.wantDeposit(tx, api.DepositCredited)
	user := chain.EVMAccount(w.user.Address())
	want := api.DepositAmount{Event: 2, Account: user.String(), Asset: "ETH", Amount: "100"}
	if len(d.Amounts) != 1 || d.Amounts[0] != want {
		t.Errorf("%+v", d)
	}

	tx = w.depositTx()
	left := w.wantDeposit(tx, api.DepositMined).BlocksLeft
	w.mine()
	if now := w.wantDeposit(tx, api.DepositMined).BlocksLeft; left > 1000 || now != left-4 {
		t.Errorf("%d blocks were left, and %d after four more", left, now)
	}

	other := w.described()
	other.Contract = ethsig.Address{7}.String()
	if d, err := w.lookup().Deposit(t.Context(), other, tx); err != nil || d.State != api.DepositFailed {
		t.Errorf("a deposit into another contract: %+v, %v", d, err)
	}
}

// The chain has executed an invented event with the id of the deposit.
func TestDisplacedDepositIsNotCredited(t *testing.T) {
	w := newWorld(t)
	w.invent()
	w.wantDeposit(w.depositTx(), api.DepositDisputed)
}

func TestEndOfAWithdrawal(t *testing.T) {
	w := newWorld(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle()
	w.withdraw(ethsig.Address{7}, "ETH", 10)
	w.withdraw(devchain.Token, "ETH", 10) // it takes no Ether
	w.settle(w.approvers...)
	seen := map[string]bool{}
	for id, state := range map[uint64]api.WithdrawalState{1: api.WithdrawalPaid, 2: api.WithdrawalReturned} {
		end, err := w.st.WithdrawalEnd(testBridge, id)
		if err != nil || end == nil || end.Paid != (state == api.WithdrawalPaid) {
			t.Fatalf("withdrawal %d: %+v, %v", id, end, err)
		}
		closed := &api.Withdrawal{ID: id, State: state, ExternalBlock: end.At}
		tx, err := w.lookup().ExternalTx(t.Context(), w.described(), closed)
		if err != nil || seen[tx] {
			t.Errorf("withdrawal %d: %q, %v", id, tx, err)
		}
		seen[tx] = true
		closed.State = api.WithdrawalPaid
		if _, err := ExternalTx(t.Context(), w.client(nil), closed); (err == nil) != end.Paid {
			t.Errorf("withdrawal %d as a paid one: %v", id, err)
		}
	}
}

func TestLookupsAreLimited(t *testing.T) {
	w := newWorld(t)
	l := w.lookup()
	l.limit.SetLimit(0)
	for i := range lookupBurst + 1 {
		if _, err := l.Deposit(t.Context(), w.described(), block.Hash{1}); (err == nil) != (i < lookupBurst) {
			t.Fatalf("lookup %d: %v", i, err)
		}
	}
}

// Users can follow a withdrawal while the processors have a key that the chain does not have.
func TestWithdrawalWithoutTheProcessorsKey(t *testing.T) {
	w := newLimitedWorld(t)
	w.withdraw(ethsig.Address{1}, "ETH", 30)
	for _, k := range w.approvers {
		w.try(w.role("approver", k))
	}
	for key, signs := range map[*ethsig.PrivateKey]bool{w.processor: true, testKey(t, 60): false} {
		r := &Reader{node: w, payments: &paymentSigner{PrivateKey: key}, log: zerolog.Nop()}
		got, err := r.Withdrawal(t.Context(), testBridge, 1, true)
		if err != nil || got.State != api.WithdrawalApproved || (got.Order != nil) != signs {
			t.Errorf("%+v, %v", got, err)
		}
		_, err = r.Withdrawals(t.Context(), testBridge, api.WithdrawalQuery{Limit: 1}, true)
		if (err == nil) != signs { // submitters report this error
			t.Errorf("the list: %v", err)
		}
	}
}
