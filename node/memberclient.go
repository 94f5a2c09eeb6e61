package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// otherMembers gives package base access to the other members of the cluster. It implements base.Role.Others for a
// processor.
type otherMembers Node

func (o *otherMembers) Receipt(ctx context.Context, id string, q peerapi.ReceiptQuery) (peerapi.ReceiptAnswer, error) {
	return o.client.Receipt(ctx, id, q)
}

func (o *otherMembers) Extent(ctx context.Context, id string, _ block.Height) (peerapi.Extent, error) {
	a, err := o.client.Receipt(ctx, id, peerapi.ReceiptQuery{})
	return a.Extent, err
}

func (o *otherMembers) Events(ctx context.Context, id string, h block.Height) (*block.Events, error) {
	return o.client.Events(ctx, id, h)
}

func (o *otherMembers) OldEvents(ctx context.Context, id string, from, to block.Height) ([]*block.Events, error) {
	return o.oldBlocks.OldEvents(ctx, id, from, to)
}

func (o *otherMembers) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return o.oldBlocks.MemberBlocks(ctx, from, to)
}

func (o *otherMembers) EventSources() []string { return o.IDs() }

func (o *otherMembers) IDs() []string {
	var ids []string
	for _, m := range o.raft.Status().Cfg.Members {
		if id := string(m.ID); id != o.cfg.ID {
			ids = append(ids, id)
		}
	}
	return ids
}

// Peers returns all other members, whether or not they are connected, followed by the configured sync.sources.
func (o *otherMembers) Peers() []statesync.Peer {
	var ids []string
	for _, p := range o.peers.Allowed() {
		if p.ID != o.cfg.ID {
			ids = append(ids, p.ID)
		}
	}
	return append(o.members.Peers(ids), statesync.Sources(o.cfg.Sync.Sources)...)
}

// watchLeaderAfter is how long a read index request runs before we start watching for a leader change, which cancels
// the request.
const watchLeaderAfter = 10 * time.Millisecond

// ReadIndex gets the read index from the leader, which may be this node.
func (o *otherMembers) ReadIndex(ctx context.Context) (block.Height, error) {
	v := o.view.Load()
	switch {
	case v.Leading:
		return o.loop.ReadIndex(ctx)
	case v.Leader == "" || v.Leader == o.cfg.ID:
		return 0, fmt.Errorf("no leader is known")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	// A leader that has lost power or its network never responds. Cancel the request when this node stops following
	// that leader, so that the caller can immediately retry with the next leader. The watch starts after a delay
	// because most responses arrive sooner, which saves the cost of setting it up.
	watch := time.AfterFunc(watchLeaderAfter, func() {
		o.view.Wait(ctx, func(now *replication.View) bool { return now.Leader != v.Leader })
		cancel()
	})
	defer watch.Stop()
	h, err := o.client.ReadIndex(ctx, v.Leader)
	if err != nil {
		return 0, fmt.Errorf("request the read index from %s: %w", v.Leader, err)
	}
	return h, nil
}

// connectedPeers lists the sources from which individual blocks are fetched: the currently connected peers and
// sync.sources. Snapshots use otherMembers.Peers instead, because a snapshot transfer must keep track of peers that
// are temporarily disconnected.
type connectedPeers struct {
	link    *peer.Link
	members *statesync.Members
	sources []string
}

func (c connectedPeers) Peers() []statesync.Peer {
	return append(c.members.Peers(c.link.Connected()), statesync.Sources(c.sources)...)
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
		return block.Signature{}, errors.New("the node has not started yet")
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
