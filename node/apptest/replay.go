package apptest

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/sim"
)

// ReplayedTx is a transaction of a real chain that is about to be executed again.
type ReplayedTx struct {
	t      testing.TB
	replay *chain.TxReplay
}

// Replay reads a file that the command `replay` has written, and verifies it against the hash of its block. It executes
// the earlier transactions of that block. One of the versions must be the one that has executed the block.
func Replay(tb testing.TB, file string, versions ...chain.App) *ReplayedTx {
	tb.Helper()
	var r api.Replay
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	tx := &ReplayedTx{t: tb}
	if err == nil {
		tx.replay, err = client.OpenReplay(&r, sim.Modules(), versions...)
	}
	if err != nil {
		tb.Fatalf("%s: %v", file, err)
	}
	return tx
}

// Execute executes the transaction. The test fails if the transaction is rejected, or has other effects than these: a
// line for each entry that it writes, and for each event.
func (tx *ReplayedTx) Execute(want ...string) {
	tx.t.Helper()
	got, err := tx.replay.Execute()
	switch refused, ok := errors.AsType[*chain.TxError](err); {
	case ok:
		tx.t.Fatalf("the transaction is rejected now: %s\n%s", refused.Message, refused.Stack)
	case errors.Is(err, merkle.ErrNotInWitness):
		tx.t.Fatalf("the code reads entries that the transaction has not read on the chain: %v", err)
	case err != nil:
		tx.t.Fatal(err)
	case !slices.Equal(got, want):
		tx.t.Fatalf("the effects differ:\n%s%s", listEffects("want", want, got), listEffects("got ", got, want))
	}
}

// listEffects returns a line for each effect. It marks those that the other list lacks.
func listEffects(title string, effects, other []string) string {
	var text strings.Builder
	for _, e := range effects {
		mark := " * "
		if slices.Contains(other, e) {
			mark = "   "
		}
		text.WriteString(title + mark + e + "\n")
	}
	return text.String()
}
