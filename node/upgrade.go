package node

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// UpgradeStatus implements server.AdminBackend.
func (n *Node) UpgradeStatus(ctx context.Context) (api.Upgrade, error) {
	return n.upgrades.SharedStatus(ctx)
}

// SetUpgradeTo changes the version that this node proposes by itself while it leads: Config.UpgradeTo.
func (n *Node) SetUpgradeTo(version string) { n.wanted.Set(version) }

// ProposeUpgrade proposes that the chain switches to another code version, and returns when the proposal is final. It
// returns an [api.Error] if no node has the code, or if the chain refuses the version. The chain switches when the
// listeners or approvers have confirmed, and all voters have the code, or with force a majority of them.
func (n *Node) ProposeUpgrade(ctx context.Context, version string, force bool) error {
	if err := chain.CheckVersion(version); err != nil {
		return api.Malformed(err.Error())
	}
	if why := n.finals.State().VersionProblem(version); why != "" {
		return api.Rejected(why)
	}
	if err := n.upgrades.CheckProposal(ctx, version); err != nil {
		return api.Rejected(err.Error())
	}
	for _, warning := range n.UpgradeWarnings(version) { // with Config.UpgradeTo, no command prints them
		n.log.Warn().Str("version", version).Str("warning", warning).Msg("proposing a version despite a warning")
	}
	return n.submitUpgrade(ctx, chain.UpgradeMessage{Type: chain.ProposeUpgrade, Version: version, Force: force})
}

// UpgradeWarnings implements server.AdminBackend.
func (n *Node) UpgradeWarnings(version string) []string {
	return n.ex.UpgradeWarnings(n.finals.State(), version)
}

// RehearseUpgrade implements server.AdminBackend. On the leader it would take time from the clients, so it needs force
// there.
func (n *Node) RehearseUpgrade(ctx context.Context, req api.RehearsalRequest) (api.Rehearsal, error) {
	if n.Leading() && !req.Force {
		return api.Rehearsal{}, api.Rejected(
			"this node leads, and a rehearsal would slow all clients down: ask another node, or add --force")
	}
	out, err := n.engine.Rehearse(ctx, req.Version, req.Blocks)
	if err != nil {
		return out, api.Rejected(err.Error())
	}
	return out, nil
}

// CancelUpgrade removes the open proposal, and returns when that is final.
func (n *Node) CancelUpgrade(ctx context.Context) error {
	if p := n.finals.State().Proposal(); p != nil && p.Version == n.wanted.Get() {
		return api.Rejected(fmt.Sprintf(
			"the setting upgrade.to has version %s, so the leader would propose it again: change the setting on "+
				"all nodes, reload them, and then cancel", p.Version))
	}
	return n.submitUpgrade(ctx, chain.UpgradeMessage{Type: chain.CancelUpgrade})
}

// submitUpgrade sends a message that the processor signs.
func (n *Node) submitUpgrade(ctx context.Context, m chain.UpgradeMessage) error {
	st := n.finals.State()
	if !n.ex.Observes(st) { // an observer has only stored states, among them those after all upgrade messages
		var err error
		if st, err = n.ConsistentState(ctx); err != nil {
			return err
		}
	}
	key, err := n.keys.Fetch(ctx, st.Signers().Newest().PublicKey)
	if err != nil {
		return api.Rejected(err.Error())
	}
	tx, err := n.ex.SignUpgrade(st, key, m)
	if err != nil {
		return n.ClientError(st, err)
	}
	_, err = n.Submit(ctx, tx.Raw())
	return err
}

// upgradeWatch finds out what each final block has changed about the chain's version. It is for the finalizer's
// goroutine.
type upgradeWatch struct {
	last *chain.State
	at   time.Time // when last became final
}

// next returns the events of the block that led to the state st. If the block is the first of a version, pause is the
// time since the previous block, otherwise 0.
func (w *upgradeWatch) next(st *chain.State) (events []api.UpgradeEvent, pause time.Duration) {
	last := w.last
	at := w.at
	now := time.Now()
	w.last, w.at = st, now
	add := func(change, version string) {
		events = append(events, api.UpgradeEvent{Change: change, Version: version, Height: st.Height()})
	}
	before, after := last.Proposal(), st.Proposal()
	switch {
	case after != nil && (before == nil || before.Height != after.Height):
		add("proposed", after.Version)
	case after != nil && len(after.Confirmed) > len(before.Confirmed):
		add("confirmed", after.Version)
	case after == nil && before != nil && st.ChainVersion() == last.ChainVersion():
		add("canceled", before.Version)
	}
	if st.SwitchFrom() != "" {
		add("initiated", st.ChainVersion())
	} else if last.SwitchFrom() != "" || last.ChainVersion() != st.ChainVersion() { // also after an installed snapshot
		add("activated", st.ChainVersion())
		if st.Height() == last.Height()+1 {
			pause = now.Sub(at)
		}
	}
	return events, pause
}

// watchUpgrade publishes what a final block has changed about the chain's version.
func (n *Node) watchUpgrade() {
	events, pause := n.upgradeWatch.next(n.finals.State())
	for i := range events {
		n.base.Events.Publish(api.Event{Upgrade: &events[i]})
		if events[i].Change == "activated" {
			n.recorder.Upgraded(&events[i], n.finals.State().TimeMs())
		}
	}
	if pause > 0 {
		n.metrics.upgradePause.Set(pause.Seconds())
	}
}
