package driver

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// TestKeyIsChangedWithoutStopping rotates the gossip key of a running cluster. Afterwards, a node that still uses the
// old key is refused.
func TestKeyIsChangedWithoutStopping(t *testing.T) {
	g := newGossipCluster(t)
	for _, id := range g.ids {
		g.start(id, g.config(id))
	}
	ctx := testContext(t)
	old, next := bytes.Repeat([]byte{7}, 32), bytes.Repeat([]byte{9}, 32)
	round := func(when string) {
		t.Helper()
		eventually(t, "a majority answers "+when, func() bool { return g.nodes[g.leader()].Round(ctx) == nil })
	}
	round("before")
	each := func(what string, do func(n *Node) error) {
		t.Helper()
		for _, id := range g.ids {
			if err := do(g.nodes[id]); err != nil {
				t.Fatalf("%s at %s: %v", what, id, err)
			}
			round(what + " at " + string(id))
		}
	}
	each("install", func(n *Node) error { return n.InstallKey(next) })
	if err := g.nodes["a"].RemoveKey(old); err == nil {
		t.Error("the key in use was removed")
	}
	each("use", func(n *Node) error { return n.UseKey(next) })
	each("remove", func(n *Node) error { return n.RemoveKey(old) })

	if err := g.nodes["a"].UseKey(old); err == nil {
		t.Error("a removed key is used")
	}
	g.kill("c")
	outdated := g.start("c", g.config("c")) // its configuration still has the old key
	eventually(t, "the node with the old key sends messages", func() bool { return outdated.Stats().Sent > 20 })
	if s := outdated.Stats(); s.Received > 0 {
		t.Errorf("the node with the old key received %d messages", s.Received)
	}
	g.kill("c")
	cfg := g.config("c")
	cfg.Encrypt, cfg.EncryptAlso = old, [][]byte{next}
	n := g.start("c", cfg) // it can receive, but its own messages are refused
	eventually(t, "it receives messages", func() bool { return n.Stats().Received > 0 })
	if err := n.UseKey(next); err != nil {
		t.Fatal(err)
	}
	if _, err := n.WaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
}

// A packet is decrypted with the keys that existed when it arrived, even if a key is removed concurrently. So the slice
// of keys that a reader got from the keyring must never change. The keyring's own removal method would fail both this
// comparison and the race detector.
func TestKeyIsRemovedUnderReaders(t *testing.T) {
	g := newGossipCluster(t)
	cfg := g.config("a")
	for i := range byte(4) {
		cfg.EncryptAlso = append(cfg.EncryptAlso, bytes.Repeat([]byte{20 + i}, 32))
	}
	n := g.start("a", cfg)
	ring := n.transport.(*gossip).ring
	done := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for sum := 0; ; {
				select {
				case <-done:
					return
				default:
				}
				for _, k := range ring.GetKeys() {
					sum += int(k[0])
				}
			}
		})
	}
	want := slices.Clone(ring.GetKeys())
	for len(want) > 1 {
		held, was := ring.GetKeys(), slices.Clone(want)
		gone := want[1]
		if err := n.RemoveKey(gone); err != nil {
			t.Fatal(err)
		}
		if !slices.EqualFunc(held, was, bytes.Equal) {
			t.Fatalf("what a reader holds is %x now, was %x", held, was)
		}
		want = slices.Delete(want, 1, 2)
		if now := ring.GetKeys(); !slices.EqualFunc(now, want, bytes.Equal) {
			t.Fatalf("the ring is %x, want %x", now, want)
		}
	}
	close(done)
	readers.Wait()
	if err := n.RemoveKey(want[0]); err == nil {
		t.Error("the key in use was removed")
	}
	if err := n.RemoveKey([]byte("never there")); err != nil {
		t.Errorf("one that is not there: %v", err)
	}
}

// A node that restarts at a different address is found as soon as the others are given that address.
func TestPeersMove(t *testing.T) {
	g := newGossipCluster(t)
	for _, id := range g.ids {
		g.start(id, g.config(id))
	}
	ctx := testContext(t)
	g.leader()
	a := g.nodes["a"]
	was := g.config("a")
	for name, peers := range map[string][]core.Peer{
		"fewer": was.Peers[:2], "another": append(slices.Clone(was.Peers[:2]), core.Peer{ID: "d", Addr: "127.0.0.1:1"}),
		"own":       append([]core.Peer{{ID: "a", Addr: "127.0.0.1:1"}}, was.Peers[1:]...),
		"malformed": append(slices.Clone(was.Peers[:2]), core.Peer{ID: "c", Addr: "nowhere"}),
	} {
		if err := a.SetPeers(peers); err == nil {
			t.Errorf("%s was accepted", name)
		}
		if addr := a.Addr("c"); addr != was.Peers[2].Addr {
			t.Errorf("%s: c is at %s now", name, addr)
		}
	}
	g.kill("c")
	g.ports[2] = freePorts(t, g.host, 1)[0]
	for _, id := range []core.NodeID{"a", "b"} {
		now := g.config(id)
		if err := g.nodes[id].SetPeers(now.Peers); err != nil {
			t.Fatal(err)
		}
		if addr := g.nodes[id].Addr("c"); addr != now.Peers[2].Addr {
			t.Errorf("%s has c at %s", id, addr)
		}
	}
	c := g.start("c", g.config("c"))
	if _, err := c.WaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
}

// A node that does not use gossip has no keyring.
func TestNoKeyring(t *testing.T) {
	cfg := DefaultConfig()
	cfg.ID, cfg.Timing = "only", testTiming()
	n, err := openNode(testContext(t), Options{Config: cfg, Store: newMemStore(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = n.Close() }()
	key := make([]byte, 16)
	for _, err := range []error{n.InstallKey(key), n.UseKey(key), n.RemoveKey(key)} {
		if !errors.Is(err, errNoKeyring) {
			t.Errorf("%v", err)
		}
	}
}

// The nodes find each other again after a partition that lasted long enough for memberlist to give up on a node. The
// test creates the partition with different keys, so that neither side can decrypt the other's messages.
func TestPartitionHealsAutomatically(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	g := newGossipCluster(t)
	for _, id := range g.ids {
		g.start(id, g.config(id))
	}
	ctx := testContext(t)
	g.leader()
	alive := func(at, id core.NodeID) bool { return g.nodes[at].transport.(Liveness).Alive(id) }
	eventually(t, "all see c", func() bool { return alive("a", "c") && alive("b", "c") })
	c, old, other := g.nodes["c"], bytes.Repeat([]byte{7}, 32), bytes.Repeat([]byte{9}, 32)
	for _, err := range []error{c.InstallKey(other), c.UseKey(other), c.RemoveKey(old)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "memberlist has given up c, and c has given up the others", func() bool {
		return !alive("a", "c") && !alive("b", "c") && !alive("c", "a") && !alive("c", "b")
	})
	eventually(t, "c has no leader", func() bool { return c.Leader() == "" })
	for _, err := range []error{c.InstallKey(old), c.UseKey(old), c.RemoveKey(other)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "all nodes see each other again", func() bool {
		return alive("a", "c") && alive("b", "c") && alive("c", "a") && alive("c", "b")
	})
	if _, err := c.WaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
}
