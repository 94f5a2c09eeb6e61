package node

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/cluster"
)

var _ api.Operator = (*Node)(nil)

// Inspect implements api.Operator.
func (n *Node) Inspect(ctx context.Context, topic wire.Topic) []wire.Inspection {
	return cluster.Inspect(ctx, selfOrPeer{n}, n.peers.Allowed(), topic)
}

// selfOrPeer asks this node directly, and the others over the peer link.
type selfOrPeer struct{ n *Node }

// Inspect implements cluster.Inspector.
func (s selfOrPeer) Inspect(ctx context.Context, id string, topic wire.Topic) (json.RawMessage, error) {
	if id != s.n.cfg.ID {
		return s.n.client.Inspect(ctx, id, topic)
	}
	answer, err := (*peerHandler)(s.n).Inspect(ctx, topic)
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

// Inspect implements peerapi.Service.
func (p *peerHandler) Inspect(ctx context.Context, topic wire.Topic) (any, error) {
	n := (*Node)(p)
	switch topic {
	case wire.TopicCluster:
		return n.peerStatus.Survey(ctx), nil
	case wire.TopicHistory:
		return n.journal.Entries(), nil
	case wire.TopicCheckup:
		return n.checkup(ctx), nil
	case wire.TopicSettings:
		return n.settings(), nil
	}
	return nil, fmt.Errorf("this program does not know the topic %.32q", topic)
}

func (n *Node) checkup(ctx context.Context) wire.Checkup {
	c := wire.Checkup{Paths: n.prober.Paths(ctx), ElectionTimeoutMs: n.examiner.ElectionTimeout.Milliseconds()}
	cluster.MeasureFsync(n.cfg.Machine.Disk, n.cfg.DataDir, &c)
	if offset, known := n.clocks.Offset(); known && n.raft.Status().Cfg.Version.Ver > 0 {
		c.ClockOffsetMs = new(offset.Milliseconds())
	}
	return c
}

func (n *Node) settings() wire.Settings {
	n.reload.Lock()
	s := n.cfg.Settings(n.gossipKeys)
	n.reload.Unlock()
	s.Genesis = n.finals.Genesis().Hash()
	clear(s.Peers)
	for _, p := range n.peers.Allowed() {
		s.Peers[p.ID] = hex.EncodeToString(p.PublicKey)
	}
	return s
}

// Settings returns the settings that must fit those of the other nodes, without the hash of block 0.
func (c *Config) Settings(gossipKeys [][]byte) wire.Settings {
	s := wire.Settings{
		Performance: c.Raftify.Performance, ElectionTimeoutMs: c.Raftify.Timings().MinElection.Milliseconds(),
		KickAfterMs: c.Raftify.DemoteAfter.Milliseconds(), Peers: map[string]string{},
	}
	for _, key := range gossipKeys {
		sum := sha256.Sum256(append([]byte("baton/gossip-fingerprint/v1\n"), key...))
		s.GossipKeys = append(s.GossipKeys, hex.EncodeToString(sum[:8]))
	}
	for _, p := range c.Peer.Peers {
		s.Peers[p.ID] = hex.EncodeToString(p.PublicKey)
	}
	return s
}

// Pause implements api.Operator.
func (n *Node) Pause(ctx context.Context, length time.Duration) (wire.Paused, error) {
	if n.loop.view.Load().Leader == "" {
		return wire.Paused{}, api.NoLeader(0)
	}
	var p wire.Paused
	if length > 0 {
		offset, _ := n.clocks.Offset()
		p.Until = n.clocks.OwnMs() + (length - offset).Milliseconds()
	}
	return p, cluster.Pause(ctx, n.raft, p.Until)
}
