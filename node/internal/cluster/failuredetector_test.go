package cluster

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// suspects is a fake election in which node2 is the leader. Its Suspect method calls the function.
type suspects func(core.NodeID)

func (suspects) Status() core.Status { return core.Status{Leader: "node2"} }

func (f suspects) Suspect(id core.NodeID) bool {
	f(id)
	return true
}

type allowedPeers []peer.Peer

func (p allowedPeers) Allowed() []peer.Peer { return p }

func TestFailureDetector(t *testing.T) {
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	links := clustertest.Peers(3)
	links[1].Addr, links[2].Addr = ln.Addr().String(), "127.0.0.1:1"
	peers := allowedPeers(links)
	timings := core.Timing{Heartbeat: 4 * time.Millisecond, MinElection: time.Minute}
	var link clustertest.Link

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	NewFailureDetector(suspects(func(id core.NodeID) {
		t.Errorf("%s accepts connections", id)
	}), link.Client(), peers, timings, netutil.System{}).ConnectionLost(ctx, "node2")
	NewFailureDetector(suspects(func(id core.NodeID) {
		t.Errorf("%s does not lead", id)
	}), link.Client(), peers, timings, netutil.System{}).ConnectionLost(t.Context(), "node3")

	if err := ln.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel = context.WithCancel(t.Context())
	defer cancel()
	refused := 0
	NewFailureDetector(suspects(func(core.NodeID) {
		if refused++; refused == 3 {
			cancel()
		}
	}), link.Client(), peers, timings, netutil.System{}).ConnectionLost(ctx, "node2")
	if refused < 3 {
		t.Errorf("suspected %d times", refused)
	}
}
