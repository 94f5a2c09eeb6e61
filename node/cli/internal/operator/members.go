package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// MemberChange is the result of [Node.ChangeMembers].
type MemberChange struct {
	// Members are the members after the change.
	Members adminapi.Members
	// RemovedSelf is true if the local node removed itself. Members is not set in that case, because a removed node
	// receives no further configurations.
	RemovedSelf bool
}

// ChangeMembers adds, promotes or removes a member, or turns this node into a learner. Unless req.Force is set, it
// refuses to remove a vote that the cluster needs. If awaitVoter is not 0, it waits up to that long for the member to
// become a responsive voter.
func (n *Node) ChangeMembers(ctx context.Context, req adminapi.MemberRequest, awaitVoter time.Duration,
) (MemberChange, error) {
	local, err := n.Client().Status(ctx)
	if err != nil {
		return MemberChange{}, err
	}
	if err := checkReachable(req, local.Members); err != nil {
		return MemberChange{}, err
	}
	takesVote := req.Op == adminapi.MemberRemove || req.Op == adminapi.MemberLeave
	if takesVote && !req.Force {
		if err := n.checkLoss(ctx, cmp.Or(req.ID, local.ID)); err != nil {
			return MemberChange{}, err
		}
	}
	members, err := n.Client().ChangeMembers(ctx, req)
	removesSelf := req.Op == adminapi.MemberRemove && req.ID == local.ID && local.Leader != ""
	if removesSelf && (err == nil || !admin.IsRejected(err) && n.awaitLockout(ctx)) {
		return MemberChange{RemovedSelf: true}, nil
	}
	if err == nil && awaitVoter > 0 {
		members, err = n.awaitVoter(ctx, req.ID, awaitVoter)
	}
	return MemberChange{Members: members}, err
}

// checkLoss returns an error if the remaining voters could not form a working majority without member id. The leader
// separately checks that they are responsive.
func (n *Node) checkLoss(ctx context.Context, id string) error {
	_, err := n.AwaitSafe(ctx, convergeTimeout, func(view *api.Cluster) error {
		if _, member := health.FindMember(view, id); !member || health.Assess(view).Voters <= 2 {
			return nil // leave these cases to the leader, which gives a more specific error
		}
		if err := health.CheckQuorumAfterRemoval(view, id); err != nil {
			return fmt.Errorf("without %s there would be no majority: %w", id, err)
		}
		return nil
	})
	return err
}

// AssessAfterChange returns what the cluster can survive after a membership change. It gives the voters a moment to
// receive the new configuration. The error is non-nil only if no member responds.
func (n *Node) AssessAfterChange(ctx context.Context) (health.Resilience, error) {
	view, err := n.AwaitSafe(ctx, time.Second, func(view *api.Cluster) error {
		if r := health.Assess(view); r.Available() < r.Alive {
			return errors.New(r.String())
		}
		return nil
	})
	if view == nil {
		return health.Resilience{}, err
	}
	return health.Assess(view), nil
}

// lockoutTime is how long a removed node may take to notice its removal.
const lockoutTime = 15 * time.Second

// awaitLockout waits up to lockoutTime for the local node to notice that it has been removed, and reports whether it
// did. The leader disconnects a removed node, so a node that removes itself may never get a response to its request.
func (n *Node) awaitLockout(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, lockoutTime)
	defer cancel()
	for range wait.Ticks(ctx, pollInterval, nil) {
		local, _ := n.Client().Status(ctx) // on error, retry at the next tick
		if _, removed := health.FindProblem(local.Problems, api.ReasonRemoved); removed {
			return true
		}
	}
	return false
}

// awaitVoter polls the membership for up to limit, until member id is a voter and is responding.
func (n *Node) awaitVoter(ctx context.Context, id string, limit time.Duration) (adminapi.Members, error) {
	for end := time.Now().Add(limit); ; {
		switch members, err := n.Client().Members(ctx); {
		case err != nil, IsVoter(members, id) && !IsUnresponsive(members, id):
			return members, err
		case !time.Now().Before(end):
			return members, fmt.Errorf(
				"%s is still not a voter after %v (the cluster will keep trying): check that node's log",
				id, limit)
		case !wait.Sleep(ctx, pollInterval):
			return members, ctx.Err()
		}
		progress.Reportf(ctx, "waiting for %s to catch up and become a voter", id)
	}
}

// IsVoter reports whether id is a voter.
func IsVoter(m adminapi.Members, id string) bool {
	return slices.ContainsFunc(m.Members, func(x api.Member) bool { return x.ID == id && x.Voter })
}

// IsUnresponsive reports whether id is a member that is not responding.
func IsUnresponsive(m adminapi.Members, id string) bool {
	return slices.ContainsFunc(m.Members, func(x api.Member) bool { return x.ID == id && !x.Alive })
}
