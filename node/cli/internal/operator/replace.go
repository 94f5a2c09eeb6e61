package operator

import (
	"context"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// ReplaceOptions are the options of [Node.ReplaceMember].
type ReplaceOptions struct {
	// Force allows a new machine even if the old machine is healthy, membership changes are paused, or old blocks may
	// be lost. If the member keeps its machine, Force allows replacing a key that the majority depends on.
	Force bool
	// AllowFewerCopies skips only the check that a quorum of the other members stores the old machine's blocks.
	AllowFewerCopies bool
}

// ReplaceResult is the result of [Node.ReplaceMember].
type ReplaceResult struct {
	provision.JoinResult
	// Stalls is true if the cluster has no majority without this member. The chain then stalls until the member
	// restarts with its new files and its old data directory. Until then the key change is not committed, and a new
	// leader may undo it.
	Stalls bool `json:"stalls,omitempty"`
}

// ReplaceMember gives a member a new node key. It checks that the cluster works without the member, writes the member's
// new files to next.Out, and revokes the old key. The member must not be n itself.
//
// If next.Host is set, the files are for a new machine. Otherwise the member keeps its machine and its data directory,
// and therefore its vote.
func (n *Node) ReplaceMember(
	ctx context.Context, next provision.NodeSpec, opts ReplaceOptions,
) (*ReplaceResult, error) {
	local, err := n.Client().Status(ctx)
	if err != nil {
		return nil, err
	}
	if local.ID == next.ID {
		return nil, fmt.Errorf("%s is the local node: run the command on another member", next.ID)
	}
	c, err := n.AwaitSafe(ctx, convergeTimeout, func(c *api.Cluster) error {
		return checkCanReplace(c, next, opts)
	})
	if err == nil {
		err = n.transferLeadershipFrom(ctx, c, next.ID)
	}
	if err != nil {
		return nil, fmt.Errorf("%s was not replaced: %w", next.ID, err)
	}
	written, err := n.writeFiles(provision.JoinOptions{
		Nodes: []provision.NodeSpec{next}, Replace: true, ChainStarted: true,
	})
	if err != nil {
		return nil, fmt.Errorf("%s was not replaced: %w", next.ID, err)
	}
	m, _ := health.FindMember(c, next.ID) // an invited node yields the zero member, which is not a voter
	res := &ReplaceResult{JoinResult: written[0], Stalls: m.Voter && health.CheckQuorumAfterWipe(c, next.ID) != nil}
	if res.Stalls {
		return res, n.replaceCriticalVoterKey(ctx, res.JoinResult)
	}
	if err := n.admit(ctx, res.JoinResult, adminapi.MemberReplace, true); err != nil {
		return nil, discardFiles(written, err)
	}
	return res, nil
}

// checkCanReplace returns nil if it is safe to revoke the key of member next.ID. Unless forced, it refuses to move a
// healthy member to a new machine, because the operator has probably mistyped the ID.
func checkCanReplace(c *api.Cluster, next provision.NodeSpec, opts ReplaceOptions) error {
	m, known := health.FindMember(c, next.ID)
	needed := health.CheckQuorumAfterWipe(c, next.ID)
	if known && opts.Force && needed == nil {
		return checkCopiesKept(c, next, opts)
	}
	// A vote is tied to the data directory, not to the key, so a member that keeps its machine votes again after it
	// restarts.
	keepsVote := next.Host == "" && health.IsResponding(m) && !m.Empty && c.Leader != ""
	if keepsVote {
		if needed == nil || opts.Force {
			return nil
		}
		return fmt.Errorf("%w; use --force to accept that the chain stalls until %s runs with its new files",
			needed, m.ID)
	}
	// Every member reports missing history, so it says nothing about this machine.
	faulty := slices.ContainsFunc(m.Problems, func(p api.Problem) bool {
		return p.Reason != api.ReasonHistoryMissing
	})
	healthy := health.IsResponding(m) && m.Ready && !m.Stopping && !faulty
	if healthy && next.Host != "" && !opts.Force {
		return fmt.Errorf("%s is running and healthy: wait for `check --wipe %s`, and stop that node before you "+
			"replace its machine (--force locks the node out immediately)", health.FormatMember(m.ID, m.Addr), m.ID)
	}
	if err := checkCanRejoin(c, next.ID); err != nil || next.Host == "" {
		return err // a member that keeps its machine also keeps its blocks
	}
	if err := health.CheckHistoryRedundant(c, next.ID); err != nil {
		return fmt.Errorf("%w (--force accepts the loss)", err)
	}
	return checkCopiesKept(c, next, opts)
}

// checkCopiesKept refuses to lock out a running machine while the other members still need to copy its blocks. The
// option Force does not skip this check, because it is required to replace any healthy machine.
func checkCopiesKept(c *api.Cluster, next provision.NodeSpec, opts ReplaceOptions) error {
	if m, _ := health.FindMember(c, next.ID); next.Host == "" || health.IsDown(m) || opts.AllowFewerCopies {
		return nil
	}
	if err := health.CheckCopiesAfterWipe(c, next.ID); err != nil {
		return fmt.Errorf("%w (--allow-fewer-copies accepts the risk)", err)
	}
	return nil
}

// replaceCriticalVoterKey replaces the key of a voter that the majority depends on. The leader applies the new
// configuration immediately, but cannot commit it until that voter is running with its new key. The request therefore
// usually returns an error even though it has taken effect. We must keep the new files in that case, because without
// them the cluster would have lost its majority.
func (n *Node) replaceCriticalVoterKey(ctx context.Context, x provision.JoinResult) error {
	err := n.admit(ctx, x, adminapi.MemberAdd, true) // the leader refuses MemberReplace for such a voter
	if err == nil {
		return nil
	}
	if admin.IsRejected(err) {
		return discardFiles([]provision.JoinResult{x}, err)
	}
	local, _ := n.Client().Status(ctx) // if this fails too, the outcome stays unknown
	if slices.ContainsFunc(local.Members, func(m api.Member) bool { return m.PublicKey == x.PublicKey }) {
		return nil
	}
	return fmt.Errorf("%w; the key of %s may have been replaced anyway: use the new files only if `%s member list` "+
		"shows the key %s on any member", err, x.ID, n.Binary.Program, x.PublicKey)
}

// transferLeadershipFrom transfers leadership to another voter if member id is the leader.
func (n *Node) transferLeadershipFrom(ctx context.Context, c *api.Cluster, id string) error {
	if c.Leader != id {
		return nil
	}
	_, err := n.Client().TransferLeadership(ctx, "")
	return err
}
