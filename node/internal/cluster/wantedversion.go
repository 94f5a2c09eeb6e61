package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// wantedEvery is how often the leader compares the chain with the setting, and wantedRetry the pause after a
	// proposal that failed.
	wantedEvery = time.Second
	wantedRetry = 5 * time.Second
)

// Proposer proposes a version, and returns when that is final: *node.Node.
type Proposer interface {
	ProposeUpgrade(ctx context.Context, version string, force bool) error
}

// WantedVersion proposes the code version of the setting upgrade.to while this node leads.
type WantedVersion struct {
	cfg    UpgradeConfig
	to     atomic.Pointer[string]
	logged string // the last problem that was logged
}

// NewWantedVersion returns a WantedVersion for the setting to, "" for none. It does nothing before Run.
func NewWantedVersion(to string, cfg UpgradeConfig) *WantedVersion {
	w := &WantedVersion{cfg: cfg}
	w.Set(to)
	return w
}

// Set changes the setting. It is safe for concurrent use.
func (w *WantedVersion) Set(to string) { w.to.Store(&to) }

// Get returns the setting. It is safe for concurrent use.
func (w *WantedVersion) Get() string { return *w.to.Load() }

// Run works until ctx ends.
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
		w.problem(fmt.Sprintf("%s is proposed already: cancel that first, or change the setting", p.Version))
	}
	return p == nil && st.SwitchFrom() == ""
}

// problem logs why the wanted version is not proposed, once until the reason changes.
func (w *WantedVersion) problem(why string) {
	if why == w.logged {
		return
	}
	w.logged = why
	w.cfg.Logger.Warn().Str("version", w.Get()).Str("why", why).
		Msg("the version in the setting upgrade.to cannot be proposed")
}
