package operator

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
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

// The override skips the count of the copies, but neither the check of the last copy nor the check of the majority.
func TestReinitKeepsAQuorumOfCopies(t *testing.T) {
	member := func(id string, base block.Height) api.ClusterMember {
		report := api.NodeReport{Ready: true, Height: 100, StoredHistory: api.StoredHistory{Base: base}}
		return api.ClusterMember{ID: id, Alive: true, Voter: true, NodeReport: report}
	}
	c := &api.Cluster{
		Leader: "a", ConfigVersion: 1, Quorum: 2, Height: 100,
		Members: []api.ClusterMember{member("a", 1), member("b", 50), {ID: "c", Voter: true, ReportAgeMs: -1}},
	}
	c.Members[0].Acknowledging = []string{"a", "b"}
	local := localHistory{id: "c", stored: api.StoredHistory{Base: 1}, height: 90}
	if _, err := local.checkReinit(c, false); !errors.Is(err, health.ErrTooFewCopies) {
		t.Errorf("got %v, want %v", err, health.ErrTooFewCopies)
	}
	if _, err := local.checkReinit(c, true); err != nil {
		t.Errorf("with the override: %v", err)
	}
	if _, err := (localHistory{id: "c"}).checkReinit(c, false); err != nil {
		t.Errorf("with an empty directory: %v", err)
	}
	c.Members[0].Base = 20
	if _, err := local.checkReinit(c, true); !errors.Is(err, errLastCopy) {
		t.Errorf("with the last copy: got %v, want %v", err, errLastCopy)
	}
	c.Members[0].Base, c.Members[1].Alive = 1, false
	if _, err := local.checkReinit(c, true); err == nil {
		t.Error("the override skips the check of the majority")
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
		if unique, err := x.local.checkReinit(c, false); unique != x.unique || !errors.Is(err, x.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", name, unique, err, x.unique, x.err)
		}
	}
}
