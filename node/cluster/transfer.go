package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// TransferLeadership transfers the leadership to the voter to, "" for the best one, and returns when another node
// leads. An error for the operator is a *wire.Error.
func (m *Membership) TransferLeadership(ctx context.Context, to string) error {
	v := m.cfg.View()
	switch {
	case v.Leader == "":
		return api.NoLeader(0)
	case v.Leader == to:
		return nil
	case !v.Leading:
		return leaderAnswer(v.Leader, m.cfg.Client.TransferLeadership(ctx, v.Leader, to))
	}
	err := m.cfg.Election.Transfer(ctx, core.NodeID(to))
	switch {
	case errors.Is(err, core.ErrNotVoter):
		return api.Rejected(fmt.Sprintf("%q is not another voter of the cluster; the voters are %s", to,
			join(m.cfg.Election.Status().Cfg.Voters())))
	case errors.Is(err, core.ErrUnfit):
		return api.Rejected(fmt.Sprintf("%q says that it is not fit to lead: see its status", to))
	case errors.Is(err, core.ErrUnreachable):
		return unavailable(fmt.Sprintf("%q does not answer the leader", to))
	case errors.Is(err, core.ErrTransferring), errors.Is(err, core.ErrNotLeader),
		errors.Is(err, driver.ErrTransferFailed):
		return unavailable(err.Error())
	}
	return err
}

// TransferForPeer is TransferLeadership for another node. It fails if this node does not lead.
func (m *Membership) TransferForPeer(ctx context.Context, to string) error {
	if !m.cfg.View().Leading {
		return fmt.Errorf("%s does not lead", m.cfg.ID)
	}
	return m.TransferLeadership(ctx, to)
}

// leaderAnswer converts the result of a request to the leader into one for the operator.
func leaderAnswer(leader string, err error) error {
	if _, refused := errors.AsType[*wire.Error](err); err == nil || refused {
		return err
	}
	if errors.Is(err, peerapi.ErrMalformed) {
		return fmt.Errorf("answer of the leader %s: %w", leader, err)
	}
	return unavailable(fmt.Sprintf("ask the leader %s: %v", leader, err))
}
