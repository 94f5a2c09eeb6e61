//go:build faults

package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
)

// TestCopyOfTheLatestRun_Mutation shows that, with the rule disabled, a node that starts from a stale copy of its
// directory causes a fork. Together with the node that was down, it signs different blocks at heights that were already
// committed.
func TestCopyOfTheLatestRun_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, copied, away, committed := copyOfTheLatestRun(t)
		c.cfgs[copied].mutant.rules = []string{anyDir}
		c.start(copied, away)
		c.leader()
		if _, err := finally(within(t), c.nodes[away], c.transfer(1, 0, pub(c.users[2]), "7")); err != nil {
			t.Fatal(err)
		}
		was := committed[0]
		now, err := c.nodes[away].Final(within(t), was.Block.Header.Height)
		if err != nil {
			t.Fatal(err)
		}
		both := now.Block.Hash() != was.Block.Hash()
		for _, b := range []block.Final{was, now} {
			both = both && block.VerifySignature(pubKey(c.proc), b.Block.Hash(), b.Signature)
		}
		if !both {
			t.Errorf("no two blocks were signed at height %d", was.Block.Header.Height)
		}
	})
}

func TestAllDisksAreLost_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, again := formsAgain(t, 3, func(cfg *Config) { cfg.mutant.rules = []string{emptyIsNew} }); !again {
			t.Error("the chain does not begin again, although it needs no permission")
		}
	})
}

func TestStrayPermission_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if !strayPermission(t, func(cfg *Config) { cfg.mutant.rules = []string{keepPermission} }) {
			t.Error("the chain does not begin again, although the permission stays")
		}
	})
}
