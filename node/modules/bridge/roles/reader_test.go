package roles

import (
	"reflect"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// status returns the bridge as the API reports it.
func (w *testEnv) status() api.Bridge {
	w.Helper()
	b, err := toAPIBridge(w.st, w.bridge())
	w.check(err)
	return b
}

// wantWaiting checks that the API reports exactly the given votes as waiting.
func (w *testEnv) wantWaiting(want ...api.BridgeVote) {
	w.Helper()
	got := w.status().Waiting
	for _, vote := range got {
		slices.Sort(vote.Missing)
	}
	if !reflect.DeepEqual(got, want) {
		w.Errorf("waiting for %+v, want %+v", got, want)
	}
}

func waitingVote(group string, id uint64, votes int, missing ...*ethkey.PrivateKey) api.BridgeVote {
	vote := api.BridgeVote{Group: group, ID: id, Votes: votes, Quorum: quorum}
	for _, k := range missing {
		vote.Missing = append(vote.Missing, accountOf(k).String())
	}
	slices.Sort(vote.Missing)
	return vote
}

func TestStatusNamesMissingListeners(t *testing.T) {
	w := newEnv(t)
	first, second, absent := w.listeners[0], w.listeners[1], w.listeners[2]
	w.mine()
	w.wantWaiting(waitingVote("listeners", 1, 0, w.listeners...))
	w.try(w.role("listener", first))
	w.try(w.role("listener", second))
	w.wantWaiting()

	w.deposit(ethsig.Address{}, 100)
	w.try(w.role("listener", first))
	w.wantWaiting(waitingVote("listeners", 2, 1, second, absent))
	for _, l := range w.status().Listeners {
		var want uint64
		if l.PublicKey == accountOf(first).String() {
			want = 2
		}
		if l.Attested != want {
			t.Errorf("listener %s has attested event %d, want %d", l.PublicKey, l.Attested, want)
		}
	}

	// Votes for different versions of an event do not add up.
	lie := ledger.Event{ID: 2, At: 1, Kind: ledger.KindDeposit, Account: chain.PublicKey{9}, Amount: chain.NewAmount(5)}
	w.must(second, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{lie}})
	w.wantWaiting(waitingVote("listeners", 2, 1, absent))
	w.try(w.role("listener", absent))
	w.wantWaiting()

	// The listeners are not to blame for a key change that the chain has not installed.
	change := ledger.Event{ID: 3, At: 1, Kind: ledger.KindConfigured, Version: 2, Sets: [32]byte{1}}
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{change}})
	}
	w.wantWaiting(api.BridgeVote{Group: "processors", ID: 3, Quorum: 1})
}

func TestStatusNamesMissingApprovers(t *testing.T) {
	w := newEnv(t)
	w.deposit(ethsig.Address{}, 100)
	w.settle()
	w.withdraw(ethsig.Address{7}, "ETH", 10)
	w.wantWaiting(waitingVote("approvers", 1, 0, w.approvers...))
	w.try(w.role("approver", w.approvers[0]))
	w.wantWaiting(waitingVote("approvers", 1, 1, w.approvers[1:]...))
	w.try(w.role("approver", w.approvers[1]))
	w.wantWaiting()

	// An approved withdrawal does not hide the later ones.
	w.withdraw(ethsig.Address{7}, "ETH", 20)
	w.withdraw(ethsig.Address{7}, "ETH", 30)
	w.wantWaiting(waitingVote("approvers", 2, 0, w.approvers...))
	if b := w.status(); b.Approved != 1 || b.Open != 3 {
		t.Errorf("%d of %d withdrawals are approved, want 1 of 3", b.Approved, b.Open)
	}
	w.settle(w.approvers...)
	w.wantWaiting()
}
