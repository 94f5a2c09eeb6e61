package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// wantedEvery is how often the leader compares the chain's version with upgrade.to, and wantedRetry is the delay
	// after a failed proposal.
	wantedEvery = time.Second
	wantedRetry = 5 * time.Second
)

// Proposer proposes an upgrade and returns once the proposal is final. It is implemented by *node.Node.
type Proposer interface {
	ProposeUpgrade(ctx context.Context, version string, force bool) error
}

// WantedVersion automatically proposes the code version in the upgrade.to setting while this node is the leader.
type WantedVersion struct {
	cfg    UpgradeConfig
	to     atomic.Pointer[string]
	logged string // the last problem that was logged
}

// NewWantedVersion returns a WantedVersion that proposes version to, or nothing if to is "". It does nothing until Run
// is called.
func NewWantedVersion(to string, cfg UpgradeConfig) *WantedVersion {
	w := &WantedVersion{cfg: cfg}
	w.Set(to)
	return w
}

// Set changes the wanted version. It is safe for concurrent use.
func (w *WantedVersion) Set(to string) { w.to.Store(&to) }

// Get returns the wanted version. It is safe for concurrent use.
func (w *WantedVersion) Get() string { return *w.to.Load() }

// Run periodically proposes the wanted version, if necessary, until ctx is canceled.
func (w *WantedVersion) Run(ctx context.Context) {
	for pause := wantedEvery; wait.Sleep(ctx, pause); {
		pause = wantedEvery
		if w.proposes() {
			if err := w.cfg.Proposer.ProposeUpgrade(ctx, w.Get(), false); err != nil && ctx.Err() == nil {
				pause = wantedRetry
				w.problem(err.Error())
			}
		}
	}
}

// proposes reports whether this node has to propose the wanted version now.
func (w *WantedVersion) proposes() bool {
	to, st := w.Get(), w.cfg.Chain.State()
	if to == "" || to == st.ChainVersion() || !w.cfg.View.Load().Leading {
		w.logged = ""
		return false
	}
	if why := st.VersionProblem(to); why != "" {
		w.problem(why)
		return false
	}
	p := st.Proposal()
	if p != nil && p.Version != to {
		w.problem(fmt.Sprintf(
			"version %s has already been proposed: cancel that proposal, or change upgrade.to", p.Version))
	}
	return p == nil && st.SwitchFrom() == ""
}

// problem logs why the wanted version cannot be proposed, unless the same reason was logged last time.
func (w *WantedVersion) problem(why string) {
	if why == w.logged {
		return
	}
	w.logged = why
	w.cfg.Logger.Warn().Str("version", w.Get()).Str("reason", why).
		Msg("cannot propose the version set in upgrade.to")
}
