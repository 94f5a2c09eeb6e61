package core_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// The reference sorts the voters' values, and takes the smallest value in the upper half.
func TestQuorumMatchesSorting(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 5000 {
		var cfg core.Configuration
		values := map[core.NodeID]int{}
		var ofVoters []int
		for i := range r.IntN(9) {
			m := core.Member{ID: core.NodeID(strconv.Itoa(i)), Voter: r.IntN(4) > 0}
			cfg.Members = append(cfg.Members, m)
			if r.IntN(4) == 0 {
				continue // this member has no value
			}
			values[m.ID] = r.IntN(5)
			if m.Voter {
				ofVoters = append(ofVoters, values[m.ID])
			}
		}
		slices.Sort(ofVoters)
		voters := len(cfg.Voters())
		want, wantOK := 0, 2*len(ofVoters) > voters
		if wantOK {
			want = ofVoters[len(ofVoters)-1-voters/2]
		}

		got, ok := cfg.QuorumValue(func(id core.NodeID) (int, bool) {
			v, ok := values[id]
			return v, ok
		})
		if got != want || ok != wantOK {
			t.Fatalf("%v with %v: QuorumValue = %d, %t, want %d, %t", cfg.Members, values, got, ok, want, wantOK)
		}
		hasValue := func(id core.NodeID) bool {
			_, ok := values[id]
			return ok
		}
		if got := cfg.HasQuorum(hasValue); got != wantOK {
			t.Fatalf("%v with %v: HasQuorum = %t, want %t", cfg.Members, values, got, wantOK)
		}
	}
}
