package roles

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// forge installs a state snapshot in which the attacker has a copy of the user's account.
func (w *testEnv) forge(user, attacker *ethkey.PrivateKey) {
	w.Helper()
	funds, _, err := w.st.Map().Get(statemachine.AccountKey(chain.EVMAccount(user.Address())))
	if err != nil {
		w.Fatal(err)
	}
	key := statemachine.AccountKey(chain.EVMAccount(attacker.Address()))
	entries := []merkle.Change{{Key: key, Value: funds}} // for a new map, since a map is tied to one store
	w.check(w.st.Map().Range(nil, nil, func(k, v []byte) bool {
		if !slices.Equal(k, key) {
			entries = append(entries, merkle.Change{Key: slices.Clone(k), Value: slices.Clone(v)})
		}
		return true
	}))
	forged, err := merkle.Empty(nil).Update(entries)
	if err != nil {
		w.Fatal(err)
	}
	store := storetest.Open(w.T, vfs.NewMem())
	zero := block.New(block.Header{StateRoot: forged.Root()}, nil)
	storetest.Write(w.T, store, blockstore.Batch{Append: []*block.Block{zero}})
	cp, err := store.SaveState(w.Context(), forged.Freeze(), 0, zero.Hash())
	if err != nil {
		w.Fatal(err)
	}
	w.setState(statemachine.LoadState(store, cp.Root, cp.RootNode, w.st.Height(), cp.Hash, w.st.TimeMs()))
	w.unexecuted = errors.New("the state is from a snapshot")
}

// stealInSnapshot makes the approvers' node install a state snapshot in which an attacker has a copy of the user's
// account. The snapshot's event history matches the contract's. The attacker then withdraws 90, and stealInSnapshot
// returns the amount that is paid out.
func (w *testEnv) stealInSnapshot() string {
	w.Helper()
	w.deposit(ethsig.Address{}, 100)
	w.settle(w.approvers...)
	attacker := testKey(w.T, 66)
	w.forge(w.user, attacker)
	w.must(attacker, ledger.WithdrawMessage{
		Bridge: testBridge, To: attacker.Address(), Asset: "ETH", Amount: chain.NewAmount(90),
	})
	for _, k := range w.approvers[:quorum] {
		if err := w.step(w.role("approver", k)); err != nil && !errors.Is(err, w.unexecuted) {
			w.Fatal(err)
		}
	}
	for range 3 {
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
	}
	return w.held(ethsig.Address{}, attacker.Address())
}

func TestInventedStateIsNotApproved(t *testing.T) {
	if stolen := newEnv(t).stealInSnapshot(); stolen != "0" {
		t.Errorf("the thief has %s", stolen)
	}
}
