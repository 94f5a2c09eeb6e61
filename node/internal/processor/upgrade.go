package processor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// UpgradeStatus implements server.ClusterReporter.
func (n *Node) UpgradeStatus(ctx context.Context) (api.Upgrade, error) {
	status, err := n.upgrades.CachedStatus(ctx)
	if problem, failed := n.migrationProblem(); failed && status.Proposal != nil {
		p := *status.Proposal // other callers share the original
		p.Problem = problem.Text
		if p.Phase == api.PhaseSwitching {
			p.Phase = api.PhaseWaiting
		}
		status.Proposal = &p
	}
	return status, err
}

// migrationProblem returns the migration failure that the leader reports, if any.
func (n *Node) migrationProblem() (api.Problem, bool) {
	if leader := n.view.Load().Leader; leader != n.cfg.ID {
		return health.FindProblem(n.peerStatus.Report(leader).Problems, api.ReasonMigration, api.ReasonUpgrade)
	}
	return health.FindProblem(n.engine.UpgradeProblems(), api.ReasonMigration, api.ReasonUpgrade)
}

// checkStalledUpgrade returns an error if a failed migration has stalled the chain, so that a proposal or a
// cancellation would only time out.
func (n *Node) checkStalledUpgrade() error {
	if p, _ := n.migrationProblem(); p.Reason == api.ReasonMigration && n.finals.State().OutgoingVersion() != "" {
		return apierror.Rejected(fmt.Sprintf("the upgrade can no longer be canceled or replaced, and %s. %s", p.Text,
			p.Next))
	}
	return nil
}

// ProposeUpgrade proposes switching the chain to another code version, and returns once the proposal is final. It
// returns an [api.Error] if no node has the code for that version, or if the chain rejects the version. Replicas that
// lack the version cause only a warning in the log. The switch happens later, when the listeners or approvers have
// confirmed it and all voters have the code. With force, a majority of the voters is enough.
func (n *Node) ProposeUpgrade(ctx context.Context, version string, force bool) error {
	_, err := n.RequestUpgrade(ctx, adminapi.UpgradeRequest{Version: version, Force: force, IgnoreReplicas: true})
	return err
}

// RequestUpgrade implements server.Upgrader.
func (n *Node) RequestUpgrade(ctx context.Context, req adminapi.UpgradeRequest) (warnings []string, err error) {
	if err := chain.CheckVersion(req.Version); err != nil {
		return nil, apierror.Malformed(err.Error())
	}
	if err := n.checkStalledUpgrade(); err != nil {
		return nil, err
	}
	if reason := n.finals.State().VersionProblem(req.Version); reason != "" {
		return nil, apierror.Rejected(reason)
	}
	if err := n.upgrades.CheckProposal(ctx, req.Version); err != nil {
		return nil, apierror.Rejected(err.Error())
	}
	outdated, unchecked, err := n.upgrades.ReplicaProblems(ctx, req.Version)
	if err != nil {
		return nil, apierror.Unavailable(err.Error())
	}
	// An operator repeats a pending proposal to add --force. A forged report must not prevent that (PROTOCOL U15).
	st := n.finals.State()
	pending := st.Proposal() != nil && st.Proposal().Version == req.Version
	if len(outdated) > 0 && !req.IgnoreReplicas && !pending {
		return nil, apierror.Rejected(fmt.Sprintf("%s was not proposed, because replicas stop at the switch unless "+
			"they have that version: upgrade them first, or add --ignore-replicas; %s", req.Version,
			strings.Join(outdated, "; ")))
	}
	warnings = slices.Concat(n.ex.UpgradeWarnings(st, req.Version), outdated, unchecked)
	for _, warning := range warnings { // an automatic proposal has no CLI to print them
		n.log.Warn().Str("version", req.Version).Str("warning", warning).Msg("proposing a version despite a warning")
	}
	return warnings, n.submitUpgrade(ctx, statemachine.UpgradeMessage{
		Type: statemachine.ProposeUpgrade, Version: req.Version, Force: req.Force,
	})
}

// RehearseUpgrade implements server.Upgrader. A rehearsal on the leader would slow down clients, so the leader
// refuses it unless req.Force is set.
func (n *Node) RehearseUpgrade(ctx context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error) {
	if n.Leading() && !req.Force {
		return adminapi.Rehearsal{}, apierror.Rejected(
			"this node is the leader, and a rehearsal would slow down all clients: use another node, or add --force")
	}
	out, err := n.engine.Rehearse(ctx, req.Version, req.Blocks)
	if err != nil {
		return out, apierror.Rejected(err.Error())
	}
	return out, nil
}

// CancelUpgrade withdraws the pending upgrade proposal, and returns once the cancellation is final.
func (n *Node) CancelUpgrade(ctx context.Context) error {
	if err := n.checkStalledUpgrade(); err != nil {
		return err
	}
	if p := n.finals.State().Proposal(); p != nil && p.Version == n.UpgradeTo() {
		return apierror.Rejected(fmt.Sprintf(
			"upgrade.to is set to version %s, so the leader would propose it again: first change upgrade.to on all "+
				"nodes and reload them", p.Version))
	}
	return n.submitUpgrade(ctx, statemachine.UpgradeMessage{Type: statemachine.CancelUpgrade})
}

// submitUpgrade signs an upgrade message with the processor key, submits it and waits until it is final.
func (n *Node) submitUpgrade(ctx context.Context, m statemachine.UpgradeMessage) error {
	st := n.finals.State()
	// A node that only observes the chain cannot do a linearizable read. Its latest snapshot is sufficient, because a
	// snapshot is stored after every upgrade message.
	if !n.ex.NeedsSnapshot(st) {
		var err error
		if st, err = n.ConsistentState(ctx); err != nil {
			return err
		}
	}
	key, err := n.keys.Fetch(ctx, st.Signers().Latest().PublicKey)
	if err != nil {
		return apierror.Rejected(err.Error())
	}
	tx, err := n.ex.SignUpgrade(st, key, m)
	if err != nil {
		return n.ClientError(st, err)
	}
	_, err = n.Submit(ctx, tx.Raw())
	return err
}

// upgradeWatcher derives upgrade events by comparing each final state with the previous state. Only the goroutine that
// finalizes blocks may use it.
type upgradeWatcher struct {
	last *statemachine.State
	at   time.Time // when last became final
}

// advance returns the upgrade events caused by the block that produced st. If that block is the first of a new version,
// pause is the time since the previous block. Otherwise pause is 0.
func (w *upgradeWatcher) advance(st *statemachine.State) (events []api.UpgradeEvent, pause time.Duration) {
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
	if st.OutgoingVersion() != "" {
		add("initiated", st.ChainVersion())
		// a snapshot may have skipped the switch
	} else if last.OutgoingVersion() != "" || last.ChainVersion() != st.ChainVersion() {
		add("activated", st.ChainVersion())
		if st.Height() == last.Height()+1 {
			pause = now.Sub(at)
		}
	}
	return events, pause
}

// publishUpgradeEvents publishes the upgrade events, if any, that the latest final block caused.
func (n *Node) publishUpgradeEvents() {
	events, pause := n.upgradeWatcher.advance(n.finals.State())
	for i := range events {
		n.fullNode.Events.Publish(api.Event{Upgrade: &events[i]})
		if events[i].Change == "activated" {
			n.recorder.RecordUpgrade(&events[i], n.finals.State().TimeMs())
		}
	}
	if pause > 0 {
		n.metrics.upgradePause.Set(pause.Seconds())
	}
}
