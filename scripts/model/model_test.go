package model

import (
	"flag"
	"strings"
	"testing"
)

var deep = flag.Bool("deep", false, "also search the models with millions of states (make model)")

// TestModel: within each of the bounds the rules are safe, and each listed mutation breaks an invariant.
func TestModel(t *testing.T) {
	for _, tc := range []struct {
		model
		deep      bool
		mutations []mutation
	}{
		{
			model{nodes: 3, voters: 3, terms: 2, height: 1, versions: 3},
			false,
			[]mutation{voteTwice, voteForOldCfg, changeTwoVoters, changeWithoutCfg},
		},
		{model{nodes: 3, voters: 3, terms: 3, height: 1, versions: 1}, false, []mutation{cutCommitted, cutInherited}},
		{model{nodes: 3, voters: 1, terms: 2, height: 1, versions: 3}, false, []mutation{changeWithoutChain}},
		{model{nodes: 4, voters: 3, terms: 1, height: 0, versions: 3}, false, []mutation{adoptAndCampaign}},
		{
			model{nodes: 3, voters: 3, terms: 3, height: 2, versions: 1},
			true,
			[]mutation{bestByHeight, syncBelowTake, keepOldTail},
		},
		{model{nodes: 3, voters: 3, terms: 4, height: 1, versions: 1}, true, []mutation{countHolders}},
		{model{nodes: 4, voters: 4, terms: 3, height: 0, versions: 2}, true, []mutation{keepCTerm}},
		{model{nodes: 3, voters: 3, terms: 3, height: 1, versions: 3}, true, nil},
		{model{nodes: 4, voters: 3, terms: 2, height: 1, versions: 2}, true, nil},
	} {
		if tc.deep && !*deep {
			continue
		}
		for _, tc.mutation = range append([]mutation{""}, tc.mutations...) {
			states, schedule := tc.search()
			t.Logf("%+v: %d states\n%s", tc.model, states, strings.Join(schedule, "\n"))
			if safe := schedule == nil; safe != (tc.mutation == "") {
				t.Errorf("%+v: safe is %t", tc.model, safe)
			}
		}
	}
}
