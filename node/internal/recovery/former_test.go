package recovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
)

// giveUpPeerAddr records on a that its cluster has given up b's address, which a's config file still contains.
func (f *fixture) giveUpPeerAddr() {
	text := fmt.Sprintf(`[{"addr": %q}]`, testNode("b").PeerAddr)
	must(f.t, blockstore.ReplaceFile(f.a.Disk, f.a.peersFile().FormerPath(), text))
}

// startOtherChain writes the data directory of a, and runs a node of another chain at b's address.
func (f *fixture) startOtherChain() {
	f.chain.importInto(f.a.Disk, f.extra)
	f.listen(f.b.Peer, peer.NewSharedProtocol(protocolName, []byte("another genesis file"), f.b.Keys).WithServer(f))
}

// A stranger at a former address does not block a recovery, but a leader there does (F1).
func TestStartQueriesFormerAddresses(t *testing.T) {
	for name, tt := range map[string]struct{ former, leader, outdatedKey, refused bool }{
		"stranger at a member's address": {refused: true},
		"stranger":                       {former: true},
		"machine without a valid key":    {former: true, outdatedKey: true},
		"leader":                         {former: true, leader: true, refused: true},
	} {
		runFixture(t, name, func(f *fixture) {
			if tt.former {
				f.giveUpPeerAddr()
			}
			switch {
			case tt.leader:
				f.peerStatus.Leader = "b"
				f.start()
			case tt.outdatedKey:
				f.revokeFirstKey()
				f.start()
			default:
				f.startOtherChain()
			}
			a := f.openAgent()
			own, err := a.Status()
			must(f.t, err)
			err = a.checkNoLiveCluster(a.client.queryAll(f.t.Context(), own), &Options{})
			if errors.Is(err, ErrRefused) != tt.refused {
				f.t.Errorf("got %v, want a refusal: %t", err, tt.refused)
			}
		})
	}
}

// The machine that b has replaced still responds at its former address. It cannot vouch for the blocks that b holds.
func TestReplacedMachineIsNotItsSuccessor(t *testing.T) {
	runFixture(t, "", func(f *fixture) {
		f.giveUpPeerAddr()
		a := f.startAgent()
		own, err := a.Status()
		must(f.t, err)
		own.Members.Peers = []membership.StoredPeer{{ID: "b", Key: block.KeyOf(nodeKey("c"))}}
		others := statusesOf(a.client.queryAll(f.t.Context(), own))
		err = a.cfg.checkAllResponding([]membership.StoredPeers{own.Members}, others, nil)
		if len(others) != 1 || !errors.Is(err, ErrRefused) {
			f.t.Errorf("got %d statuses and %v, want one status and a refusal", len(others), err)
		}
	})
}

func TestIsFormer(t *testing.T) {
	const addr = "old:1"
	at := func(version uint64, s NodeStatus) *NodeStatus {
		s.Members.Version = core.ConfigVersion{Ver: version}
		return &s
	}
	uses, gaveUp := NodeStatus{Addresses: []string{addr}}, NodeStatus{Former: []membership.FormerAddr{{Addr: addr}}}
	for name, tt := range map[string]struct {
		own, other *NodeStatus
		want       bool
	}{
		"only a removed machine uses it": {at(2, gaveUp), at(1, uses), true},
		"a later member uses it":         {at(2, gaveUp), at(3, uses), false},
		"another node has given it up":   {at(2, NodeStatus{}), at(2, gaveUp), true},
		"this node uses it":              {at(2, uses), at(3, gaveUp), false},
	} {
		if got := isFormer(addr, tt.own, []*NodeStatus{tt.other}); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// countingNet counts the connections that a node opens.
type countingNet struct {
	peer.Network
	dials atomic.Int32
}

func (n *countingNet) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	n.dials.Add(1)
	return n.Network.DialContext(ctx, network, addr)
}

// A former address is polled often enough for a recovery to notice, unless another service has taken it over.
func TestWatchPollsFormerAddresses(t *testing.T) {
	const rounds = 10
	for name, want := range map[string]int32{"removed machine": rounds, "stranger": 1} {
		runFixture(t, name, func(f *fixture) {
			counter := &countingNet{Network: f.a.Peer.Net}
			f.a.Peer.Net = counter
			f.giveUpPeerAddr()
			if name == "stranger" {
				f.startOtherChain()
			} else {
				f.start()
			}
			a := f.openAgent()
			ctx, cancel := context.WithTimeout(f.t.Context(), rounds*watchInterval-time.Millisecond)
			defer cancel()
			must(f.t, errors.Join(a.Watch(ctx), a.Check()))
			if got := counter.dials.Load(); got != want {
				f.t.Errorf("got %d connections, want %d", got, want)
			}
		})
	}
}
