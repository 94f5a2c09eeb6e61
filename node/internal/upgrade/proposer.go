package upgrade

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// proposeInterval is how often the leader compares the chain's version with upgrade.to, and proposeRetryDelay is
	// the delay after a failed proposal.
	proposeInterval   = time.Second
	proposeRetryDelay = 5 * time.Second
)

// Requester proposes an upgrade and returns once the proposal is final. [Coordinator] implements it.
type Requester interface {
	ProposeUpgrade(ctx context.Context, version string, force bool) error
}

// Proposer automatically proposes the code version in the upgrade.to setting while this node is the leader.
type Proposer struct {
	cfg       Config
	requester Requester
	logged    string // the last problem that was logged
}

// NewProposer returns a Proposer, which does nothing until Run is called.
func NewProposer(cfg Config, r Requester) *Proposer { return &Proposer{cfg: cfg, requester: r} }

// Run periodically proposes the wanted version, if necessary, until ctx is canceled.
func (u *Proposer) Run(ctx context.Context) {
	start := time.Now()
	for pause := proposeInterval; wait.Sleep(ctx, pause); {
		pause = wait.UntilTick(start, proposeInterval)
		if to := u.cfg.Settings.UpgradeTo(); u.shouldPropose(to) {
			pause = proposeInterval
			if err := u.requester.ProposeUpgrade(ctx, to, false); err != nil && ctx.Err() == nil {
				pause = proposeRetryDelay
				u.logProblem(err.Error())
			}
		}
	}
}

// shouldPropose reports whether this node has to propose the wanted version now.
func (u *Proposer) shouldPropose(to string) bool {
	st := u.cfg.Chain.State()
	if to == "" || to == st.ChainVersion() || !u.cfg.View.Load().Leading {
		u.logged = ""
		return false
	}
	if reason := st.VersionProblem(to); reason != "" {
		u.logProblem(reason)
		return false
	}
	p := st.Proposal()
	if p != nil && p.Version != to {
		u.logProblem(fmt.Sprintf(
			"version %s has already been proposed: cancel that proposal, or change upgrade.to", p.Version))
	}
	return p == nil && st.OutgoingVersion() == ""
}

// logProblem logs why the wanted version cannot be proposed, unless the same reason was logged last time.
func (u *Proposer) logProblem(reason string) {
	if reason == u.logged {
		return
	}
	u.logged = reason
	u.cfg.Logger.Warn().Str("version", u.cfg.Settings.UpgradeTo()).Str("reason", reason).
		Msg("cannot propose the version set in upgrade.to")
}
