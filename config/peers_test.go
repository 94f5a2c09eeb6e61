package config

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"
)

func TestSetPeers(t *testing.T) {
	file := filepath.Join(writeCluster(t, 1), "node1", "config.json")
	first, err := baton.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	peers := first.Peers
	for i := 1; i < 7; i++ {
		peers = append(peers, testPeer(i, NewKey()))
	}
	running, old := first.Election, first.Peers
	for _, step := range []struct{ peers, expect, maxVoters int }{
		{2, 2, 2}, {3, 2, 5}, {5, 3, 5}, {7, 4, 7}, {3, 3, 7}, {2, 2, 7},
	} {
		if err := baton.SetPeers(file, old, peers[:step.peers]); err != nil {
			t.Fatal(err)
		}
		c, err := baton.Load(file)
		if err != nil {
			t.Fatal(err)
		}
		old = c.Peers
		if len(c.Peers) != step.peers || c.Election.Expect != step.expect || c.Election.MaxVoters != step.maxVoters {
			t.Errorf("got %d peers and %+v, want %+v", len(c.Peers), c.Election, step)
		}
		if running = ResizeElection(running, step.peers); running != c.Election {
			t.Errorf("ResizeElection returns %+v, but the file contains %+v", running, c.Election)
		}
	}

	if err := baton.SetPeers(file, peers[:3], peers[:5]); err == nil {
		t.Error("a list that was derived from an outdated list was written")
	}

	t.Setenv("BATON_ELECTION_MAX_VOTERS", "1") // makes a list of one valid
	t.Setenv("BATON_ELECTION_EXPECT", "1")
	before := contentOf(t, file)
	if err := baton.SetPeers(file, old, peers[:1]); err == nil || !bytes.Equal(before, contentOf(t, file)) {
		t.Errorf("a list of one was written: %v", err)
	}
}

func TestChangedPeers(t *testing.T) {
	c := Config{Peers: []Peer{
		{ID: "same", Addr: "a:1", PublicKey: "AA"},
		{ID: "moved", Addr: "b:1", PublicKey: "bb"},
		{ID: "rekeyed", Addr: "c:1", PublicKey: "cc"},
		{ID: "removed", Addr: "d:1", PublicKey: "dd"},
	}}
	members := []Peer{
		{ID: "added", Addr: "e:1", PublicKey: "ee"},
		{ID: "rekeyed", Addr: "c:1", PublicKey: "ff"},
		{ID: "moved", Addr: "f:1", PublicKey: "bb"},
		{ID: "same", Addr: "a:1", PublicKey: "aa"},
	}
	if got, want := c.ChangedPeers(members), []string{"added", "moved", "rekeyed", "removed"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
