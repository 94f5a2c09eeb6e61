package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// ErrTransferFailed is returned by Transfer when this node still leads at the end: the target did not catch up or did
// not take over.
var ErrTransferFailed = errors.New("the leadership transfer failed")

// Transfer transfers leadership to a voter, or with to == "" to the best one. It waits until another node leads,
// which may be a third one if further failures happen. It returns ErrNotLeader, core.ErrTransferring,
// core.ErrNotVoter or core.ErrUnreachable if the transfer could not begin. After an error of ctx the transfer may
// still succeed.
func (n *Node) Transfer(ctx context.Context, to core.NodeID) error {
	var term core.Term
	var began error
	err := n.call(ctx, func(now core.Instant, c *core.Core) {
		term = c.Status().Term
		began = c.Transfer(now, to)
	})
	if err == nil {
		err = began
	}
	if err != nil {
		return fmt.Errorf("transfer to %q: %w", to, err)
	}
	return n.awaitTransfer(ctx, term, to)
}

// awaitTransfer waits for the end of a leadership transfer that began in term.
func (n *Node) awaitTransfer(ctx context.Context, term core.Term, to core.NodeID) error {
	for {
		s, changed := n.watch()
		switch {
		case s.Term > term && s.Leader != "" && s.Leader != n.cfg.ID:
			return nil
		case s.Role == core.RoleLeader && (s.Term > term || !s.Transferring):
			return fmt.Errorf("transfer to %q: %w", to, ErrTransferFailed)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("transfer to %q: %w", to, ctx.Err())
		case <-n.stopped:
			return fmt.Errorf("transfer to %q: %w", to, ErrClosed)
		}
	}
}
