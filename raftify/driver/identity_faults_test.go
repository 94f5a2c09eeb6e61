//go:build faults

package driver

import (
	"slices"
	"testing"
)

func TestOnlyMembersAreHeard_Mutation(t *testing.T) {
	for fault, want := range map[Fault][]string{
		FaultAnyKey:    {"another member's key", "the gossip key", "a revoked key"},
		FaultAnySender: {"another member's message"},
		FaultNoRecheck: {"a revoked key"},
	} {
		t.Run(string(fault), func(t *testing.T) {
			Break(fault)
			t.Cleanup(func() { Break() })
			if got := acceptedForgeries(t); !slices.Equal(got, want) {
				t.Errorf("accepted %q, want %q", got, want)
			}
		})
	}
}
