package processor

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// memberClient gives package fullnode access to the other members of the cluster. It implements fullnode.Role.Remote
// for a processor.
type memberClient struct {
	*clusterSettings
	self      string   // this node's id
	sources   []string // sync.sources
	reports   *cluster.Reports
	loop      *consensus.Loop
	view      *pubsub.Value[replication.View]
	peers     *membership.PeerList
	client    *peerapi.Client
	members   *fastsync.Members
	oldBlocks *fastsync.Client
}

func (c *memberClient) Receipt(
	ctx context.Context, id string, q peerapi.ReceiptQuery,
) (peerapi.ReceiptResponse, error) {
	return c.client.Receipt(ctx, id, q)
}

func (c *memberClient) Extent(ctx context.Context, id string, _ block.Height) (peerapi.Extent, error) {
	a, err := c.client.Receipt(ctx, id, peerapi.ReceiptQuery{})
	return a.Extent, err
}

func (c *memberClient) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return c.oldBlocks.MemberBlocks(ctx, from, to)
}

func (c *memberClient) IDs() []string {
	var ids []string
	for _, m := range c.raft.Status().Cfg.Members {
		if id := string(m.ID); id != c.self {
			ids = append(ids, id)
		}
	}
	return ids
}

// Peers returns all other members, whether or not they are connected, followed by the configured sync.sources.
func (c *memberClient) Peers() []fastsync.Peer {
	var ids []string
	for _, p := range c.peers.Allowed() {
		if p.ID != c.self {
			ids = append(ids, p.ID)
		}
	}
	return append(c.members.Peers(ids), fastsync.Sources(c.sources)...)
}

// LeaderHeight returns the leader's committed height, or false if there is no leader that responds to this node.
//
// The heartbeats alone are not enough, because a leader announces no height in them until it has committed a block in
// its own term. That may be waiting for this very node to catch up.
func (c *memberClient) LeaderHeight() (block.Height, bool) {
	v := c.view.Load()
	if v.Leading {
		return v.LeaderHeight, true
	}
	report, responds := c.reports.FreshReport(v.Leader)
	return max(v.LeaderHeight, report.Height), responds
}

// watchLeaderAfter is how long a read index request runs before we start watching for a leader change, which cancels
// the request.
const watchLeaderAfter = 10 * time.Millisecond

// ReadIndex gets the read index from the leader, which may be this node.
func (c *memberClient) ReadIndex(ctx context.Context) (block.Height, error) {
	v := c.view.Load()
	switch {
	case v.Leading:
		return c.loop.ReadIndex(ctx)
	case v.Leader == "" || v.Leader == c.self:
		return 0, fmt.Errorf("no leader is known")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	// A leader that has lost power or its network never responds. Cancel the request when this node stops following
	// that leader, so that the caller can immediately retry with the next leader. The watch starts after a delay
	// because most responses arrive sooner, which saves the cost of setting it up.
	watch := time.AfterFunc(watchLeaderAfter, func() {
		c.view.Wait(ctx, func(now *replication.View) bool { return now.Leader != v.Leader })
		cancel()
	})
	defer watch.Stop()
	h, err := c.client.ReadIndex(ctx, v.Leader)
	if err != nil {
		return 0, fmt.Errorf("request the read index from %s: %w", v.Leader, err)
	}
	return h, nil
}

// connectedPeers lists the sources from which individual blocks are fetched: the currently connected peers and
// sync.sources. Snapshots use memberClient.Peers instead, because a snapshot transfer must keep track of peers that
// are temporarily disconnected.
type connectedPeers struct {
	link    *peer.Link
	members *fastsync.Members
	sources []string
}

func (c connectedPeers) Peers() []fastsync.Peer {
	return append(c.members.Peers(c.link.Connected()), fastsync.Sources(c.sources)...)
}

// repairMembers implements repair.Members for a processor. It fetches blocks and signatures from the other members to
// replace corrupt local copies.
type repairMembers struct {
	client     *peerapi.Client
	signatures *consensus.Signatures // nil until the chain has been restored
}

func (m repairMembers) Signature(ctx context.Context, h block.Height, hash block.Hash, signers block.Signers) (
	block.Signature, error,
) {
	if m.signatures == nil {
		return block.Signature{}, errors.New("cannot request it from the members during startup")
	}
	return m.signatures.Obtain(ctx, replication.Ref{Height: h, Hash: hash}, signers)
}

func (m repairMembers) Block(ctx context.Context, h block.Height, hash block.Hash) *block.Block {
	q := replication.Fetch{From: h, To: replication.Ref{Height: h, Hash: hash}}
	for _, id := range m.client.Connected() {
		if blocks, _ := m.client.Fetch(ctx, id, q); len(blocks) > 0 && blocks[0].Block.Hash() == hash {
			return blocks[0].Block
		}
	}
	return nil
}
