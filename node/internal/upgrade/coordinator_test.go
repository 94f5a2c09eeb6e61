package upgrade

import (
	"context"
	"crypto/ed25519"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// trials maps a node's ID to the result of its trial migration: an int that stands for a state root, a
// peerapi.TrialResult, a string that says why the node is not ready, or an error to return after the deadline.
type trials map[string]any

func (t trials) TryMigrate(ctx context.Context, id string, on replication.Ref, _ string) (peerapi.TrialResult, error) {
	switch resp := t[id].(type) {
	case int:
		return peerapi.TrialResult{On: on, Root: block.Hash{byte(resp)}}, nil
	case peerapi.TrialResult:
		return resp, nil
	case error:
		<-ctx.Done()
		return peerapi.TrialResult{}, resp
	case string:
		return peerapi.TrialResult{}, errors.New(resp)
	}
	return peerapi.TrialResult{}, errors.New("it is down")
}

// TestObserversAreReady verifies that nodes that are not yet voters count as ready for an upgrade. A node that is only
// observing runs its trial on its own state instead of the leader's.
func TestObserversAreReady(t *testing.T) {
	local := replication.Ref{Height: 7}
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, []core.Member{
		{ID: "n1", Voter: true}, {ID: "n2", Voter: true}, {ID: "n3", Voter: true}, {ID: "n4"}, {ID: "n5"}, {ID: "n6"},
	})
	const old = "the program has 1"
	for name, c := range map[string]struct {
		responses trials
		ready     int
		missing   string // expected substring of the description
		enough    bool
	}{
		"three": {trials{
			"n1": old, "n2": old, "n3": old, "n4": peerapi.TrialResult{On: local, Root: block.Hash{5}},
			"n5": peerapi.TrialResult{On: local, Root: block.Hash{5}}, "n6": 4,
		}, 3, "n1: " + old, true},
		"another build": {trials{
			"n1": old, "n2": old, "n3": old, "n4": peerapi.TrialResult{On: local, Root: block.Hash{5}},
			"n5": peerapi.TrialResult{On: local, Root: block.Hash{6}}, "n6": 4,
		}, 2, "n5: the node's code", false},
		"no state yet": {
			trials{"n1": old, "n2": old, "n3": old, "n4": peerapi.TrialResult{}, "n5": peerapi.TrialResult{}},
			0, "n4: " + noStateYet, false,
		},
		"one instead": {trials{"n1": 1, "n2": old, "n3": 1, "n4": 1}, 3, "n2: " + old, true},
	} {
		n := &upgradeNode{st: plainState(t), responses: c.responses}
		u := NewCoordinator(n.config(cfg))
		ready, missing := u.MemberReadiness(t.Context(), plainState(t), "2")
		if len(ready) != c.ready || !strings.Contains(formatUnreadyMembers(missing), c.missing) ||
			u.enoughNodesReady(ready, false) != c.enough {
			t.Errorf("%s: ready %v, missing %v", name, ready, missing)
		}
		if err := u.CheckProposal(t.Context(), "2"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestSlowTrialIsATimeout verifies that a proposal blames the binary only if every trial has finished.
func TestSlowTrialIsATimeout(t *testing.T) {
	st := plainState(t)
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, []core.Member{
		{ID: "n1", Voter: true}, {ID: "n2", Voter: true}, {ID: "n3"},
	})
	const old = "the binary contains only 1"
	slow := context.DeadlineExceeded
	for name, c := range map[string]struct {
		responses trials
		want, not string
	}{
		"all voters":   {trials{"n1": slow, "n2": slow}, "its trial timed out", "deadline"},
		"one voter":    {trials{"n1": old, "n2": slow}, "n1: " + old + "; n2: timed out after 2s", "install"},
		"a learner":    {trials{"n1": old, "n2": old, "n3": slow}, "n3: timed out", "install"},
		"with a cause": {trials{"n1": errors.New("hung")}, "n1: timed out after 2s: hung", "install"},
		"no timeout":   {trials{"n1": old, "n2": old}, "install a binary", "timed out"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &upgradeNode{st: st, responses: c.responses}
			err := NewCoordinator(n.config(cfg)).CheckProposal(t.Context(), "2")
			if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), c.not) {
				t.Errorf("%s: got %v, want %q without %q", name, err, c.want, c.not)
			}
		})
	}
}

// TestNodeThatHasLeftIsNotReady verifies that a node that has left does not count towards an upgrade. It will not
// become a voter, so the other nodes could commit nothing after the switch.
func TestNodeThatHasLeftIsNotReady(t *testing.T) {
	members := []core.Member{{ID: "n1", Voter: true}, {ID: "n2", Voter: true}, {ID: "n3"}}
	left := core.Admission{ID: "n3", State: core.AdmissionNoVote}
	for _, c := range []struct {
		admissions []core.Admission
		enough     bool
	}{{nil, true}, {[]core.Admission{left}, false}} {
		cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, members, c.admissions...)
		u := NewCoordinator(Config{Election: fixedElection(cfg)})
		for _, force := range []bool{false, true} {
			if got := u.enoughNodesReady([]string{"n1", "n3"}, force); got != c.enough {
				t.Errorf("admissions %v, force %t: enough is %t", c.admissions, force, got)
			}
		}
	}
}

// plainState returns the state of a new chain.
func plainState(t *testing.T) *statemachine.State {
	t.Helper()
	_, st := newState(t)
	return st
}

func newGenesis() *chain.Genesis {
	return &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: chain.PublicKey(processorKey().Public().(ed25519.PublicKey))},
	}
}

func newState(t *testing.T) (*statemachine.Executor, *statemachine.State) {
	t.Helper()
	e, err := statemachine.New(newGenesis(), chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	_, st, err := e.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	return e, st
}

func processorKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }

// proposedState returns a state with a proposal of version 2 that needs no confirmation.
func proposedState(t *testing.T) *statemachine.State {
	t.Helper()
	return stateWithProposal(t, false)
}

func stateWithProposal(t *testing.T, force bool) *statemachine.State {
	t.Helper()
	e, st := newState(t)
	tx, err := e.SignUpgrade(st, processorKey(),
		statemachine.UpgradeMessage{Type: statemachine.ProposeUpgrade, Version: "2", Force: force})
	if err != nil {
		t.Fatal(err)
	}
	if _, st, _, err = e.Build(st, statemachine.BuildSpec{}, []*statemachine.Tx{tx}); err != nil ||
		st.Proposal() == nil {
		t.Fatal(err, "nothing is proposed")
	}
	return st
}

// TestSwitchWaitsForAllVoters verifies that the leader switches the chain only when all voters have identical code for
// the proposed version. Learners do not have to be ready.
func TestSwitchWaitsForAllVoters(t *testing.T) {
	waiting, forced := stateWithProposal(t, false), stateWithProposal(t, true)
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, []core.Member{
		{ID: "n1", Voter: true}, {ID: "n2", Voter: true}, {ID: "n3", Voter: true}, {ID: "n4"},
	})
	for name, c := range map[string]struct {
		leads     bool
		responses trials
		missing   string // "" if the chain switches
		deposed   bool   // the leadership ends during the trials
		force     bool   // the proposal is forced
	}{
		"all are ready": {true, trials{"n1": 1, "n2": 1, "n3": 1, "n4": "a learner"}, "", false, false},
		"one lacks the code": {
			true,
			trials{"n1": 1, "n2": "the program has 1", "n3": 1},
			"n2: the program has 1",
			false, false,
		},
		"another build": {
			true,
			trials{"n1": 1, "n2": 1, "n3": 2},
			"n3: the node's code for version 2 differs from the code on n1",
			false, false,
		},
		"a follower":      {false, trials{"n1": 1, "n2": 1, "n3": 1}, "-", false, false},
		"a leader before": {true, trials{"n1": 1, "n2": 1, "n3": 1}, "-", true, false},
		"forced":          {true, trials{"n1": 1, "n2": "the program has 1", "n3": 1}, "", false, true},
		"forced, a minority": {
			true,
			trials{"n1": 1, "n2": "the program has 1", "n3": "the program has 1"},
			"n2: the program has 1", false, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				st := waiting
				if c.force {
					st = forced
				}
				n := &upgradeNode{st: st, responses: c.responses, view: replication.View{Leading: c.leads}}
				n.onTrial = func() { n.view.Leading = c.leads && !c.deposed }
				u := NewCoordinator(n.config(cfg))
				ctx, cancel := context.WithTimeout(t.Context(), 3*readyInterval)
				defer cancel()
				u.Run(ctx)
				if (n.switched > 0) != (c.missing == "") {
					t.Errorf("initiated %d times", n.switched)
				}
				_, missing := u.MemberReadiness(t.Context(), st, "2")
				if got := formatUnreadyMembers(missing); c.leads && !c.deposed && !c.force &&
					(!strings.HasPrefix(got, c.missing) || (got == "") != (c.missing == "")) {
					t.Errorf("missing: %q, want %q", got, c.missing)
				}
			})
		})
	}
}
