package operator

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Upgrade calls the admin socket's /upgrade endpoint, either with GET and no body, or with POST and an
// [adminapi.UpgradeRequest]. It returns the chain's version history and the pending proposal.
func (n *Node) Upgrade(ctx context.Context, method string, in any) (u api.Upgrade, err error) {
	return u, n.Call(ctx, method, "/upgrade", in, &u)
}

// AwaitVersion waits up to limit for the chain to produce its first block with version. now is the latest result of
// [Node.Upgrade]. AwaitVersion fails if the proposal is canceled or replaced.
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
		next, err := n.Upgrade(ctx, http.MethodGet, nil)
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
