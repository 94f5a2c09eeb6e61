package config

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// sizes holds election.max_voters and election.expect.
type sizes struct{ maxVoters, expect int }

// checkSizes checks the values in a config file, where 0 means that the key is absent, and the values that apply.
func checkSizes(t *testing.T, path string, written, effective sizes) {
	t.Helper()
	file, _, err := baton.read(path)
	if err != nil {
		t.Fatal(err)
	}
	loaded, err := baton.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	for c, want := range map[*Config]sizes{file: written, loaded: effective} {
		if got := (sizes{c.Election.MaxVoters, c.Election.Expect}); got != want {
			t.Errorf("got %+v, want %+v from:\n%s", got, want, contentOf(t, path))
		}
	}
}

// A restored cluster gets the same sizes as a new cluster, whatever the size of the cluster that was backed up.
func TestSizesOfNewClusters(t *testing.T) {
	hosts := []string{"a", "b", "c", "d", "e", "f", "g"}
	old, err := baton.Open(initConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := old.Bundle()
	if err != nil {
		t.Fatal(err)
	}
	for nodes, want := range map[int]struct{ written, effective int }{1: {1, 1}, 2: {2, 2}, 3: {0, 5}, 7: {0, 7}} {
		restored := t.TempDir()
		if _, err := baton.Restore(&bundle, old.Config, hosts[:nodes], restored); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{restored, testCluster(t, InitOptions{Nodes: nodes})} {
			checkSizes(t, filepath.Join(dir, "node1", configName), sizes{want.written, 0}, sizes{want.effective, nodes})
		}
	}
}

func TestSizesOfAddedMembers(t *testing.T) {
	for _, tt := range []struct {
		name                    string
		nodes, maxVoters, added int
		written, effective      sizes
	}{
		{"one to two", 1, 1, 1, sizes{2, 0}, sizes{2, 2}},
		{"one to three", 1, 1, 2, sizes{0, 2}, sizes{5, 2}},
		{"three to five", 3, 0, 2, sizes{0, 3}, sizes{5, 3}},
		{"five to seven", 5, 0, 2, sizes{0, 5}, sizes{7, 5}},
		{"a lower limit is kept", 3, 4, 1, sizes{4, 3}, sizes{4, 3}},
		{"a higher limit is kept", 3, 9, 1, sizes{9, 3}, sizes{9, 3}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := testCluster(t, InitOptions{Nodes: tt.nodes})
			opts := JoinOptions{Template: filepath.Join(dir, "node1", configName)}
			if err := setKey(opts.Template, "election.max_voters", fmt.Sprint(tt.maxVoters)); err != nil {
				t.Fatal(err)
			}
			for i := range tt.added {
				id := nodeName(tt.nodes + i)
				opts.Nodes = append(opts.Nodes, NodeSpec{ID: id, Host: id + ".localhost", Out: t.TempDir()})
			}
			written, err := baton.Join(opts)
			if err != nil {
				t.Fatal(err)
			}
			checkSizes(t, written[0].Config, tt.written, tt.effective)
		})
	}
}

// The driver must accept every valid section, because its own errors name the keys of a raftify.json.
func TestDriverConfig(t *testing.T) {
	peers := []core.Peer{{ID: "a", Addr: "a:7000"}, {ID: "b", Addr: "b:7000"}}
	for _, timeout := range []time.Duration{10 * time.Millisecond, 100 * time.Millisecond, 30 * time.Second} {
		e := Election{Timeout: settings.Duration(timeout), DemoteAfter: settings.Duration(time.Hour)}
		got := e.DriverConfig("b", ":8000", peers)
		if err := got.Validate(); err != nil {
			t.Errorf("timeout %v: %v", timeout, err)
		}
		if got.ID != "b" || got.BindAddr != "0.0.0.0" || got.BindPort != 8000 || !slices.Equal(got.Peers, peers) ||
			got.MaxNodes != 5 || got.Expect != 2 || got.DemoteAfter != time.Hour ||
			got.Timings().MinElection != timeout {
			t.Errorf("timeout %v: %+v", timeout, got)
		}
	}
	got := Election{Timeout: settings.Duration(900 * time.Millisecond)}.Timing()
	if want := driver.ShortLease(driver.TimingOf(3)); got != want {
		t.Errorf("900ms gives %+v, want the timings of performance level 3, %+v", got, want)
	}
}
