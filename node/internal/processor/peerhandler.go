package processor

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	_ peer.Handler     = peerHandler{}
	_ peerapi.Service  = peerHandler{}
	_ peerapi.Receiver = peerHandler{}
)

// peerHandler dispatches incoming peer messages and requests to the components of the Node that handle them.
type peerHandler struct{ node *Node }

// HandleMessage dispatches a one-way message from a peer. Malformed messages are counted and dropped. Messages of an
// unknown kind, which come from a newer binary, are dropped without being counted.
func (p peerHandler) HandleMessage(from string, kind byte, payload []byte) {
	err := peerapi.Receive(p, from, kind, payload)
	switch {
	case errors.Is(err, peerapi.ErrUnknownKind):
		p.node.log.Debug().Err(err).Str("peer", from).Msg("dropped a message of an unknown kind from a newer binary")
	case err != nil:
		p.node.metrics.malformed.Inc()
		p.node.log.Warn().Err(err).Str("peer", from).Msg("dropped a malformed message")
	}
}

func (p peerHandler) HandleRequest(ctx context.Context, from string, kind byte, payload []byte) ([]byte, error) {
	return peerapi.Serve(ctx, p, from, kind, payload)
}

func (p peerHandler) ReceiveChain(m replication.Message) { p.node.loop.Receive(m) }

func (p peerHandler) ReceiveRejection(r peerapi.Rejection) {
	p.node.submit.ReceiveRejection(r)
}

func (p peerHandler) ClusterID() core.ClusterID { return p.node.raft.Status().ClusterID }

func (p peerHandler) Forward(ctx context.Context, from string, s peerapi.ForwardStamp, txs []peerapi.ForwardedTx,
) ([]byte, error) {
	return p.node.submit.Forward(ctx, from, s, txs), nil
}

func (p peerHandler) Held(from string, term core.Term, hashes []block.Hash) []byte {
	return p.node.submit.Held(from, term, hashes)
}

// fetchOverhead is the number of bytes that a Fetch response needs in addition to its blocks.
const fetchOverhead = 64

func (p peerHandler) Fetch(q replication.Fetch) ([]replication.CertifiedBlock, error) {
	blocks, err := peerapi.ReadChain(p.node.store, q, p.node.cfg.PeerLink().MaxPayloadBytes()-fetchOverhead)
	p.node.fullNode.Repairer.Report(err) // repair the local copy; the requester will try another node
	for i := range blocks {
		blocks[i].Signature = p.node.signatures.At(blocks[i].Block.Header.Height)
	}
	return blocks, err
}

func (p peerHandler) Signatures(ctx context.Context, from block.Height) consensus.SignatureList {
	return p.node.signatures.Serve(ctx, from)
}

// CommitTerm returns the term of a committed block's commit certificate.
func (p peerHandler) CommitTerm(ref replication.Ref) (core.Term, error) {
	store := p.node.store
	// The hash and the certificate are not read atomically. They are guaranteed to belong to the same block only at
	// committed heights, which never change.
	if ref.Height > store.Committed().Height {
		return 0, fmt.Errorf("block %d is not committed on this node", ref.Height)
	}
	hash, err := store.HashAt(ref.Height)
	if err != nil {
		return 0, err
	}
	if hash != ref.Hash {
		return 0, fmt.Errorf("block %d has a different hash on this node", ref.Height)
	}
	term, err := store.CTermAt(ref.Height)
	return core.Term(term), err
}

func (p peerHandler) Receipt(ctx context.Context, q peerapi.ReceiptQuery) (peerapi.ReceiptResponse, error) {
	return p.node.fullNode.Lookup.ServeReceipt(ctx, q)
}

func (p peerHandler) ReadIndex(ctx context.Context) (block.Height, error) {
	return p.node.loop.ReadIndex(ctx)
}

func (p peerHandler) TryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.TrialResult, error) {
	return p.node.engine.TryMigrate(ctx, on, version)
}

func (p peerHandler) PeerStatus() api.NodeReport { return p.node.status.PeerStatus() }

func (p peerHandler) InspectLocal(ctx context.Context, topic adminapi.Topic) (any, error) {
	return p.node.inspector.inspectLocal(ctx, topic)
}

func (p peerHandler) ChainIdentity() peerapi.ChainIdentity { return p.node.identity }

func (p peerHandler) Bootstrap(ctx context.Context) error {
	return p.node.bootstrapper.bootstrapForPeer(ctx)
}

func (p peerHandler) TransferLeadership(ctx context.Context, to string) error {
	return p.node.membership.TransferForPeer(ctx, to)
}

func (p peerHandler) ChangeMember(ctx context.Context, req adminapi.MemberRequest) error {
	return p.node.membership.ChangeForPeer(ctx, req)
}

func (p peerHandler) Keys() peerapi.KeyService { return p.node.rotation }

func (p peerHandler) PeerUp(id string) {
	p.node.log.Debug().Str("peer", id).Msg("peer link up")
	p.node.loop.PeerUp(id)
	p.node.poller.TriggerPoll() // a leader may need this peer's clock reading to build a block
}

func (p peerHandler) PeerDown(id string) {
	p.node.log.Debug().Str("peer", id).Msg("peer link down")
	if p.node.fullNode.Context().Err() == nil {
		p.node.fullNode.Go(func(ctx context.Context) { p.node.failures.ConnectionLost(ctx, id) })
	}
}
