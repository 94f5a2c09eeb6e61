package node

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/repair"
	"github.com/baton-ha/baton/node/submit"
	"github.com/baton-ha/baton/raftify/core"
)

// parseClientTx parses a transaction of a client. It refuses those that only the leader makes (PROTOCOL U5, U6). A
// program that is older than the chain refuses none as malformed: the transaction may be valid, or in the chain
// already.
func (n *Node) parseClientTx(raw *block.Tx) (*chain.Tx, error) {
	tx, err := n.ex.Parse(raw)
	if fault, ok := errors.AsType[*chain.TxError](err); ok && fault.Kind == chain.Malformed {
		if old := n.missingCode(); old != nil {
			other := api.NoLeader(0)
			other.Message = "send this to another node: " + old.Error()
			return nil, other
		}
	}
	if err == nil && tx.LeaderOnly() {
		return nil, &chain.TxError{Kind: chain.Rejected, Message: "only the leader sends " + tx.Upgrade().Type}
	}
	return tx, err
}

// newTracker connects the tracker of transactions to the other parts. status belongs to this run.
func (n *Node) newTracker(status core.Status) *submit.Tracker {
	return submit.New(submit.Config{
		ID: n.cfg.ID, Inc: status.Inc, Boot: status.Boot,
		MaxPending: n.cfg.Limits.MaxPending, MaxPendingBytes: n.cfg.Limits.MaxPendingBytes,
		PendingFor: n.cfg.Limits.PendingFor,
		AskAfter:   n.cfg.askAfter, RequireGenesis: n.cfg.RequireGenesis, Logger: n.log,
		Uptime: n.uptime, Leadership: n.loop.view.Load, AwaitTakeover: n.loop.awaitTakeover,
		Members:  func() core.Configuration { return n.raft.Status().Cfg },
		HasSpace: func() bool { return !n.health.NoSpace() },
		Failed:   n.events.txFailed, Parse: n.parseClientTx, Peers: n.client,
		Pool: submit.Pool{
			Lead: n.engine.Lead, Add: n.engine.Add, Holds: n.engine.Holds,
			RejectNonce: n.engine.RejectNonce, RejectSize: n.engine.RejectSize,
		},
		Chain: submit.Chain{
			State: n.finals.State, HashAt: n.finals.HashAt, Lookup: n.history.LookUp, ClientError: n.ClientError,
			Receipt: n.receiptOfUsedNonce,
		},
	})
}

// receiptOfUsedNonce looks for a transaction on all members. Its errors are answers for the client.
func (n *Node) receiptOfUsedNonce(ctx context.Context, tx block.Hash) (api.Receipt, bool, error) {
	r, found, err := n.history.Receipt(ctx, tx)
	switch {
	case errors.Is(err, repair.ErrHistoryUnavailable):
		err = api.UnknownOutcome() // the members that have the receipt may have answered it before
	case errors.Is(err, repair.ErrReceiptGone) && n.mutant.broken(goneIsBadNonce):
		err = nil
	case errors.Is(err, repair.ErrReceiptGone):
		err = api.ReceiptGone()
	}
	return r, found, err
}
