package operator

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/node/api"
)

func TestResetDirTwiceInOneSecond(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := moveAsideAndRecreate(dir, false); err != nil {
			t.Fatal(err)
		}
	}
}

// reinit relies on the node's own directory and config, because the leader may have no report from it.
func TestCheckReinit(t *testing.T) {
	const dayMs = 24 * 60 * 60 * 1000
	leader := api.ClusterMember{ID: "leader", Alive: true, Voter: true}
	leader.StoredHistory = api.StoredHistory{Base: 50, RetainsFrom: 50, RetentionMs: dayMs}
	c := &api.Cluster{
		Leader: "leader", ConfigVersion: 1, Height: 100, Invited: []string{"invited"},
		Members: []api.ClusterMember{leader, {ID: "member", ReportAgeMs: -1}},
	}
	archive, pruning := api.StoredHistory{Base: 10}, api.StoredHistory{Base: 10, RetentionMs: dayMs}
	for name, x := range map[string]struct {
		local  localHistory
		unique string
		err    error
	}{
		"empty":              {localHistory{id: "member"}, "", nil},
		"pruning":            {localHistory{id: "member", stored: pruning, height: 90}, "", nil},
		"archive":            {localHistory{id: "member", stored: archive, height: 90}, "blocks 10 to 49", errLastCopy},
		"unreadable pruning": {localHistory{id: "member", stored: pruning, unreadable: true}, "", nil},
		"unreadable archive": {localHistory{id: "member", unreadable: true}, "blocks 1 to 49", errLastCopy},
		"invited archive":    {localHistory{id: "invited", stored: archive, height: 90}, "blocks 10 to 49", nil},
	} {
		if unique, err := x.local.checkReinit(c); unique != x.unique || !errors.Is(err, x.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", name, unique, err, x.unique, x.err)
		}
	}
}
