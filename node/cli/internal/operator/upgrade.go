package operator

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// AwaitVersion waits up to limit for the chain to produce its first block with version. now is the latest known
// upgrade status. AwaitVersion fails if the proposal is canceled or replaced.
func (n *Node) AwaitVersion(ctx context.Context, now api.Upgrade, version string,
	limit time.Duration,
) (api.Upgrade, error) {
	deadline := time.Now().Add(limit)
	for {
		switch p := now.Proposal; {
		case p == nil && now.ChainVersion == version:
			return now, nil
		case p == nil || p.Version != version:
			return now,
				fmt.Errorf("the upgrade to %s is no longer pending: the proposal was canceled or replaced",
					version)
		case !time.Now().Before(deadline):
			return now, fmt.Errorf("the chain has not switched to %s after %v, and the proposal remains pending: %s",
				version, limit, describeUpgradeBlockers(p))
		case !wait.Sleep(ctx, pollInterval):
			return now, ctx.Err()
		}
		progress.Reportf(ctx, "waiting for the switch to %s: %s", version, describeUpgradeBlockers(now.Proposal))
		next, err := n.Client().UpgradeStatus(ctx)
		if err != nil {
			return now, err
		}
		now = next
	}
}

// describeUpgradeBlockers explains in one line what a pending proposal is waiting for.
func describeUpgradeBlockers(p *api.UpgradeProposal) string {
	if p.Phase == api.PhaseConfirming {
		return fmt.Sprintf("the proposal is confirmed by %d of %d listeners and %d of %d approvers", p.Listeners.Have,
			p.Listeners.Need, p.Approvers.Have, p.Approvers.Need)
	}
	var parts []string
	if p.Problem != "" {
		parts = append(parts, p.Problem)
	}
	for _, m := range p.Missing {
		parts = append(parts, fmt.Sprintf("%s is not ready: %s", m.ID, m.Reason))
	}
	if len(parts) == 0 {
		return "check the leader's log for the cause"
	}
	return strings.Join(parts, "; ")
}
