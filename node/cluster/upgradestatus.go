package cluster

import (
	"context"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
)

// sharedUpgradeStatus is the newest status that callers of SharedStatus got. All of them may use it for a while,
// because each new one has every voter run trials of the migration.
type sharedUpgradeStatus struct {
	turn   chan struct{} // holds one element while a caller asks the voters
	about  upgradeState
	status wire.Upgrade
	until  time.Time // when the next caller asks again
}

// upgradeState is the part of a chain's state that an upgrade changes.
type upgradeState struct {
	version, switchFrom string
	proposed            block.Height
	confirmed           int
}

func upgradeStateOf(st *chain.State) upgradeState {
	s := upgradeState{version: st.ChainVersion(), switchFrom: st.SwitchFrom()}
	if p := st.Proposal(); p != nil {
		s.proposed, s.confirmed = p.Height, len(p.Confirmed)
	}
	return s
}

// SharedStatus is Status for any number of callers. The data about the chain is current. The data about the voters is a
// few seconds old at most.
func (u *Upgrades) SharedStatus(ctx context.Context) (wire.Upgrade, error) {
	s := &u.shared
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return wire.Upgrade{}, ctx.Err()
	}
	defer func() { <-s.turn }()
	if about := upgradeStateOf(u.cfg.State()); about != s.about || !time.Now().Before(s.until) {
		began := time.Now()
		status, err := u.Status(ctx)
		if err != nil || ctx.Err() != nil { // an answer of voters that had no time is of no use to others
			return status, err
		}
		s.about, s.status = about, status
		s.until = time.Now().Add(min(max(readyEvery, trialShare*time.Since(began)), longestPause))
	}
	return s.status, nil
}
