package execution

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// foundedIn is a cluster that a recovery founded in the given term, or the original cluster if the term is 0.
type foundedIn uint64

func (f foundedIn) FoundedTerm() uint64 { return uint64(f) }

func (foundedIn) Disabled(string) []string { return nil }

func TestRecoveredLeaderWaitsForAValidGrant(t *testing.T) {
	w := newChainFixture(t)
	states, blocks := w.chained(0)
	for founded, want := range map[foundedIn]int{0: 1, 5: 0} {
		r, proposed := newRecorder(), 0
		r.propose = func(*block.Block, func(error)) { proposed++ }
		cfg := w.config(r)
		cfg.Cluster = founded
		e := w.engineWith(cfg, states[0], states...)
		const term = 6
		e.Lead(term)
		if err := e.Add(w.tx(0, 0), Attempt{}, 0); err != nil {
			t.Fatal(err)
		}
		e.Rotate(block.Grant{PublicKey: block.KeyOf(storetest.Key(9))}) // Nobody has signed this grant.
		e.BuildOn(replication.Ref{Hash: blocks[0].Hash()}, term)
		if _, err := e.runPending(t.Context()); err != nil || proposed != want {
			t.Errorf("founded in term %d: proposed %d blocks, want %d: %v", founded, proposed, want, err)
		}
	}
}
