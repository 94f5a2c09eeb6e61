package replication_test

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

func TestNodeWithoutClusterIgnoresCertificates(t *testing.T) {
	for _, joined := range []bool{true, false} {
		w := &testCluster{t: t}
		w.create(3, 8, 0)
		n := w.nodes[0]
		if !joined {
			n.hs.ClusterID, n.hs.Cfg = core.ClusterID{}, core.Configuration{}
			n.start()
		}
		ref := replication.Ref{Height: 1, Hash: block.Hash{1}}
		replication.Deliver(w.instant(), n.el, n.ch, replication.Message{
			Type: replication.MsgCommitted, Header: core.Header{From: "2", ClusterID: n.hs.ClusterID}, Ref: ref, CTerm: 1,
		})
		if accepted := n.ch.CertificateOf(ref) > 0; accepted != joined {
			t.Errorf("joined %t: accepted %t", joined, accepted)
		}
	}
}

func TestAckFromRolledBackFollowerIsIgnored(t *testing.T) {
	for acked, want := range map[int]bool{2: true, 1: false} {
		w := &testCluster{t: t}
		for _, command := range []string{"cluster 3", "elect 1", "run 100ms", "propose 1 2", "deliver"} {
			w.Command(strings.Fields(command))
		}
		leader, follower := w.nodes[0], w.nodes[1]
		restarted := follower.el.Header(leader.id)
		restarted.Boot++
		restarted.Session++
		replication.Deliver(w.instant(), leader.el, leader.ch, replication.Message{
			Type: replication.MsgAck, Header: restarted,
			Ref: replication.Ref{Height: block.Height(acked), Hash: follower.chain[acked].blk.Hash()},
		})
		if _, counted := leader.ch.AckedHeights()[follower.id]; counted != want {
			t.Errorf("restarted with %d of 2 blocks: counted %t", acked, counted)
		}
	}
}
