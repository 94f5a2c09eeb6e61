package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	_ peer.Handler     = (*peerHandler)(nil)
	_ peerapi.Service  = (*peerHandler)(nil)
	_ peerapi.Receiver = (*peerHandler)(nil)
)

// peerHandler is the Node as its peers see it: it passes their messages and requests to the parts that answer them.
type peerHandler Node

// HandleMessage counts a malformed message and drops it. It also drops messages of a kind that only newer programs
// know.
func (n *peerHandler) HandleMessage(from string, kind byte, payload []byte) {
	err := peerapi.Receive(n, from, kind, payload)
	switch {
	case errors.Is(err, peerapi.ErrUnknownKind):
		n.log.Debug().Err(err).Str("peer", from).Msg("message of a newer program dropped")
	case err != nil:
		n.metrics.malformed.Inc()
		n.log.Warn().Err(err).Str("peer", from).Msg("malformed message dropped")
	}
}

func (n *peerHandler) HandleRequest(ctx context.Context, from string, kind byte, payload []byte) ([]byte, error) {
	return peerapi.Serve(ctx, n, from, kind, payload)
}

func (n *peerHandler) ReceiveChain(m replication.Message) { n.loop.receive(m) }

func (n *peerHandler) ReceiveRejection(r peerapi.Rejection) {
	n.submit.ReceiveRejection(r)
}

func (n *peerHandler) ClusterID() core.ClusterID { return n.raft.Status().ClusterID }

func (n *peerHandler) Forward(ctx context.Context, from string, s peerapi.Stamp, txs []*block.Tx) ([]byte, error) {
	return n.submit.Forward(ctx, from, s, txs), nil
}

func (n *peerHandler) Held(from string, term core.Term, hashes []block.Hash) []byte {
	return n.submit.Held(from, term, hashes)
}

// fetchOverhead is the part of a frame that an answer to Fetch needs besides its blocks.
const fetchOverhead = 64

func (n *peerHandler) Fetch(q replication.Fetch) ([]replication.Certified, error) {
	blocks, err := peerapi.ReadChain(n.store, q, n.cfg.Peer.MaxPayloadBytes()-fetchOverhead)
	n.repairer.Report(err) // the peer asks another one
	return blocks, err
}

// CommitTerm returns the term in the certificate of a committed block.
func (n *peerHandler) CommitTerm(ref replication.Ref) (core.Term, error) {
	store := n.store
	// The hash and the certificate are read one after the other. They certainly match only up to the commit.
	if ref.Height > store.Committed().Height {
		return 0, fmt.Errorf("block %d is not committed here", ref.Height)
	}
	hash, err := store.HashAt(ref.Height)
	if err != nil {
		return 0, err
	}
	if hash != ref.Hash {
		return 0, fmt.Errorf("block %d is another one here", ref.Height)
	}
	term, err := store.CTermAt(ref.Height)
	return core.Term(term), err
}

func (n *peerHandler) Receipt(tx block.Hash) (peerapi.ReceiptAnswer, error) {
	return n.history.Answer(tx)
}

func (n *peerHandler) Events(h block.Height) (*block.Events, error) {
	return n.finals.Events(h)
}

func (n *peerHandler) EventsBelow(h block.Height) (*block.Events, error) {
	return n.store.EventsBelow(h)
}

func (n *peerHandler) ReadIndex(ctx context.Context) (block.Height, error) {
	return n.loop.readIndex(ctx)
}

func (n *peerHandler) TryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.Trial, error) {
	return n.engine.TryMigrate(ctx, on, version)
}

func (n *peerHandler) Genesis() *block.Block { return n.finals.Genesis() }

func (n *peerHandler) PeerStatus() wire.NodeReport { return (*Node)(n).selfStatus() }

func (n *peerHandler) ChainIdentity() peerapi.ChainIdentity { return (*Node)(n).chainIdentity() }

func (n *peerHandler) TransferLeadership(ctx context.Context, to string) error {
	return n.membership.TransferForPeer(ctx, to)
}

func (n *peerHandler) ChangeMember(ctx context.Context, req wire.MemberRequest) error {
	return n.membership.ChangeForPeer(ctx, req)
}

func (n *peerHandler) PeerUp(id string) {
	n.log.Debug().Str("peer", id).Msg("peer link up")
	n.loop.peerUp(id)
	n.peerStatus.Poll() // a leader may wait for this clock
}

func (n *peerHandler) PeerDown(id string) {
	n.log.Debug().Str("peer", id).Msg("peer link down")
	if n.tasks.ctx.Err() == nil {
		n.tasks.Go(func(ctx context.Context) { n.failures.ConnectionLost(ctx, id) })
	}
}
