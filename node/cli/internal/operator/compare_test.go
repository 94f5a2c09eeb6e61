package operator

import (
	"maps"
	"testing"

	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// A mismatch in this node's own key is fatal. Differences in the member list and in the keys of other members are
// only warnings.
func TestDiffSettings(t *testing.T) {
	local := adminapi.Settings{Peers: map[string]string{"a": "1", "b": "2", "c": "3"}}
	other := adminapi.Settings{Peers: map[string]string{"a": "8", "b": "9", "d": "4"}}
	got := map[string]bool{}
	diffSettings("a", &local, &other, got)
	want := map[string]bool{
		"a has the key 8, but the local list of peers has 1":         true,
		"b has the key 9, but the local list of peers has 2":         false,
		"c is not a member, but is in the local list of peers":       false,
		"d is a member, but is missing from the local list of peers": false,
	}
	if !maps.Equal(got, want) || len(diffSettings("a", &local, &local, got)) > 0 {
		t.Errorf("%v", got)
	}
}
