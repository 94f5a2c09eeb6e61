package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// proposeInterval is how often the leader compares the chain's version with upgrade.to, and proposeRetryDelay is
	// the delay after a failed proposal.
	proposeInterval   = time.Second
	proposeRetryDelay = 5 * time.Second
)

// Proposer proposes an upgrade and returns once the proposal is final. It is implemented by *processor.Node.
type Proposer interface {
	ProposeUpgrade(ctx context.Context, version string, force bool) error
}

// UpgradeProposer automatically proposes the code version in the upgrade.to setting while this node is the leader.
type UpgradeProposer struct {
	cfg    UpgradeConfig
	to     atomic.Pointer[string]
	logged string // the last problem that was logged
}

// NewUpgradeProposer returns an UpgradeProposer that proposes version to, or nothing if to is "". It does nothing until
// Run is called.
func NewUpgradeProposer(to string, cfg UpgradeConfig) *UpgradeProposer {
	w := &UpgradeProposer{cfg: cfg}
	w.SetTarget(to)
	return w
}

// SetTarget changes the wanted version. It is safe for concurrent use.
func (u *UpgradeProposer) SetTarget(to string) { u.to.Store(&to) }

// Target returns the wanted version. It is safe for concurrent use.
func (u *UpgradeProposer) Target() string { return *u.to.Load() }

// Run periodically proposes the wanted version, if necessary, until ctx is canceled.
func (u *UpgradeProposer) Run(ctx context.Context) {
	start := time.Now()
	for pause := proposeInterval; wait.Sleep(ctx, pause); {
		pause = wait.UntilTick(start, proposeInterval)
		if u.shouldPropose() {
			pause = proposeInterval
			if err := u.cfg.Proposer.ProposeUpgrade(ctx, u.Target(), false); err != nil && ctx.Err() == nil {
				pause = proposeRetryDelay
				u.logProblem(err.Error())
			}
		}
	}
}

// shouldPropose reports whether this node has to propose the wanted version now.
func (u *UpgradeProposer) shouldPropose() bool {
	to, st := u.Target(), u.cfg.Chain.State()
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
func (u *UpgradeProposer) logProblem(reason string) {
	if reason == u.logged {
		return
	}
	u.logged = reason
	u.cfg.Logger.Warn().Str("version", u.Target()).Str("reason", reason).
		Msg("cannot propose the version set in upgrade.to")
}
