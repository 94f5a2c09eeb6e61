package upgrade

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// UpgradeStatus implements server.UpgradeReporter.
func (u *Coordinator) UpgradeStatus(ctx context.Context) (api.Upgrade, error) {
	status, err := u.cachedStatus(ctx)
	if problem, failed := u.migrationProblem(); failed && status.Proposal != nil {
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
func (u *Coordinator) migrationProblem() (api.Problem, bool) {
	if leader := u.cfg.View.Load().Leader; leader != u.cfg.ID {
		return health.FindProblem(u.cfg.Reports.Report(leader).Problems, api.ReasonMigration, api.ReasonUpgrade)
	}
	return health.FindProblem(u.cfg.Engine.UpgradeProblems(), api.ReasonMigration, api.ReasonUpgrade)
}

// checkStalledUpgrade returns an error if a failed migration has stalled the chain, so that a proposal or a
// cancellation would only time out.
func (u *Coordinator) checkStalledUpgrade() error {
	if p, _ := u.migrationProblem(); p.Reason == api.ReasonMigration && u.cfg.Chain.State().OutgoingVersion() != "" {
		return apierror.Rejected(fmt.Sprintf("the upgrade can no longer be canceled or replaced, and %s. %s", p.Text,
			p.Next))
	}
	return nil
}

// ProposeUpgrade proposes switching the chain to another code version, and returns once the proposal is final. It
// returns an [api.Error] if no node has the code for that version, or if the chain rejects the version. Replicas that
// lack the version cause only a warning in the log. The switch happens later, when the listeners or approvers have
// confirmed it and all voters have the code. With force, a majority of the voters is enough.
func (u *Coordinator) ProposeUpgrade(ctx context.Context, version string, force bool) error {
	_, err := u.RequestUpgrade(ctx, adminapi.UpgradeRequest{Version: version, Force: force, IgnoreReplicas: true})
	return err
}

// RequestUpgrade implements server.Upgrader.
func (u *Coordinator) RequestUpgrade(ctx context.Context, req adminapi.UpgradeRequest) (warnings []string, err error) {
	if err := chain.CheckVersion(req.Version); err != nil {
		return nil, apierror.Malformed(err.Error())
	}
	if err := u.checkStalledUpgrade(); err != nil {
		return nil, err
	}
	if reason := u.cfg.Chain.State().VersionProblem(req.Version); reason != "" {
		return nil, apierror.Rejected(reason)
	}
	if err := u.CheckProposal(ctx, req.Version); err != nil {
		return nil, apierror.Rejected(err.Error())
	}
	outdated, unchecked, err := u.ReplicaProblems(ctx, req.Version)
	if err != nil {
		return nil, apierror.Unavailable(err.Error())
	}
	// An operator repeats a pending proposal to add --force. A forged report must not prevent that
	// (internals/execution.md U15).
	st := u.cfg.Chain.State()
	pending := st.Proposal() != nil && st.Proposal().Version == req.Version
	if len(outdated) > 0 && !req.IgnoreReplicas && !pending {
		return nil, apierror.Rejected(fmt.Sprintf("%s was not proposed, because replicas stop at the switch unless "+
			"they have that version: upgrade them first, or add --ignore-replicas; %s", req.Version,
			strings.Join(outdated, "; ")))
	}
	warnings = slices.Concat(u.cfg.Executor.UpgradeWarnings(st, req.Version), outdated, unchecked)
	for _, warning := range warnings { // an automatic proposal has no CLI to print them
		u.cfg.Logger.Warn().Str("version", req.Version).Str("warning", warning).
			Msg("proposing a version despite a warning")
	}
	return warnings, u.submitUpgrade(ctx, statemachine.UpgradeMessage{
		Type: statemachine.ProposeUpgrade, Version: req.Version, Force: req.Force,
	})
}

// RehearseUpgrade implements server.Upgrader. A rehearsal on the leader would slow down clients, so the leader
// refuses it unless req.Force is set.
func (u *Coordinator) RehearseUpgrade(ctx context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error) {
	if u.cfg.Election.Leading() && !req.Force {
		return adminapi.Rehearsal{}, apierror.Rejected(
			"this node is the leader, and a rehearsal would slow down all clients: use another node, or add --force")
	}
	out, err := u.rehearse(ctx, req.Version, req.Blocks)
	if err != nil {
		return out, apierror.Rejected(err.Error())
	}
	return out, nil
}

// CancelUpgrade withdraws the pending upgrade proposal, and returns once the cancellation is final.
func (u *Coordinator) CancelUpgrade(ctx context.Context) error {
	if err := u.checkStalledUpgrade(); err != nil {
		return err
	}
	if p := u.cfg.Chain.State().Proposal(); p != nil && p.Version == u.cfg.Settings.UpgradeTo() {
		return apierror.Rejected(fmt.Sprintf(
			"upgrade.to is set to version %s, so the leader would propose it again: first change upgrade.to on all "+
				"nodes and reload them", p.Version))
	}
	return u.submitUpgrade(ctx, statemachine.UpgradeMessage{Type: statemachine.CancelUpgrade})
}

// submitUpgrade signs an upgrade message with the processor key, submits it and waits until it is final.
func (u *Coordinator) submitUpgrade(ctx context.Context, m statemachine.UpgradeMessage) error {
	st := u.cfg.Chain.State()
	// A node that only observes the chain cannot do a linearizable read. Its latest snapshot is sufficient, because a
	// snapshot is stored after every upgrade message.
	if !u.cfg.Executor.NeedsSnapshot(st) {
		var err error
		if st, err = u.cfg.Reader.ConsistentState(ctx); err != nil {
			return err
		}
	}
	key, err := u.cfg.Keys.Fetch(ctx, st.Signers().Latest().PublicKey)
	if err != nil {
		return apierror.Rejected(err.Error())
	}
	tx, err := u.cfg.Executor.SignUpgrade(st, key, m)
	if err != nil {
		return u.cfg.Reader.ClientError(st, err)
	}
	return u.cfg.Tracker.SubmitParsed(ctx, u.cfg.Executor.ParseRequest([]*block.Tx{tx.Raw()}), api.WaitFinal)[0].Err
}
