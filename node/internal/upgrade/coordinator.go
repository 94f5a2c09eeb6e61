package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// readyInterval is how often the leader asks whether all voters are ready for a proposed version.
	readyInterval = 500 * time.Millisecond
	// trialShare limits the cost of trial migrations: the voters spend at most 1/trialShare of their time on them,
	// except that the pause between two trials never exceeds maxTrialDelay.
	trialShare    = 20
	maxTrialDelay = 5 * time.Second
	// readyTimeout is how long a voter may take to respond to a readiness check.
	readyTimeout = 2 * time.Second
	// notReadyLogInterval is how often the leader logs which voters are not ready.
	notReadyLogInterval = time.Minute
)

// Config contains the settings and dependencies of Coordinator and Proposer.
type Config struct {
	ID       string
	Election Election
	View     *pubsub.Value[replication.View]          // published by the owner loop
	Chain    interface{ State() *statemachine.State } // *execution.FinalChain
	Store    *blockstore.Store
	Executor *statemachine.Executor
	Keys     *keyring.Ring
	Engine   Engine
	Client   MigrationTester
	Members  MemberInspector
	Reports  *cluster.Reports
	Reader   *reads.Reader
	Tracker  *submit.Tracker
	// Settings provides the current value of upgrade.to, which may be empty.
	Settings interface{ UpgradeTo() string }
	Logger   zerolog.Logger
}

// Election is the part of driver.Node that a Coordinator needs.
type Election interface {
	Status() core.Status
	Leading() bool
}

// Engine is the part of execution.Engine that a Coordinator needs.
type Engine interface {
	TryMigrate(ctx context.Context, on replication.Ref, version string) (peerapi.TrialResult, error)
	InitiateUpgrade(p *statemachine.Proposal)
	UpgradeProblems() []api.Problem
	ReserveTrial(ctx context.Context) (release func(), _ error)
	StateBefore(ctx context.Context, end *statemachine.State, blocks block.Height) (*statemachine.State, error)
	Replay(ctx context.Context, st *statemachine.State, to block.Height) (*statemachine.State, error)
}

// MigrationTester is the part of peerapi.Client that a Coordinator needs.
type MigrationTester interface {
	TryMigrate(ctx context.Context, id string, on replication.Ref, version string) (peerapi.TrialResult, error)
}

// Coordinator carries out an operator's requests about upgrades, on any node. On the leader, it also switches the chain
// to a proposed code version as soon as all voters are ready (internals/execution.md U7).
type Coordinator struct {
	cfg    Config
	logged time.Time // when the voters that are not ready were last logged
	about  block.Height
	shared statusCache
}

// NewCoordinator returns a Coordinator, which does nothing until Run is called.
func NewCoordinator(cfg Config) *Coordinator {
	return &Coordinator{cfg: cfg, shared: statusCache{turn: make(chan struct{}, 1)}}
}

// Run periodically checks whether the proposed upgrade can proceed, and initiates it if this node is the leader. It
// returns when ctx is canceled.
func (u *Coordinator) Run(ctx context.Context) {
	start := time.Now()
	for pause := readyInterval; wait.Sleep(ctx, pause); {
		pause = wait.UntilTick(start, readyInterval)
		st := u.cfg.Chain.State()
		if p := st.Proposal(); p != nil && u.cfg.View.Load().Leading && st.ProposalProblem() == "" {
			trialStart := time.Now()
			u.switchIfReady(ctx, st, p)
			pause = min(max(readyInterval, trialShare*time.Since(trialStart)), maxTrialDelay)
		}
	}
}

func (u *Coordinator) switchIfReady(ctx context.Context, st *statemachine.State, p *statemachine.Proposal) {
	ready, missing := u.MemberReadiness(ctx, st, p.Version)
	if !u.cfg.View.Load().Leading {
		return // the next leader will repeat the check
	}
	if u.enoughNodesReady(ready, p.Force) {
		u.cfg.Engine.InitiateUpgrade(p)
		return
	}
	if ctx.Err() == nil && (u.about != p.Height || time.Since(u.logged) >= notReadyLogInterval) {
		u.about, u.logged = p.Height, time.Now()
		u.cfg.Logger.Warn().Str("version", p.Version).Str("missing", formatUnreadyMembers(missing)).
			Msg("upgrade is waiting for nodes that lack the proposed version or fail its trial migration")
	}
}

// enoughNodesReady reports whether enough nodes are ready for the upgrade: as many as there are voters, or a majority
// of that number if force is set. Ready learners count too, because after the switch they are promoted in place of
// voters that lack the new code (internals/execution.md U7, U9). A learner that has left the voters on request does not
// count, because it is not promoted automatically (PROTOCOL R16).
func (u *Coordinator) enoughNodesReady(ready []string, force bool) bool {
	cfg, have := u.cfg.Election.Status().Cfg, 0
	for _, id := range ready {
		if a, _ := cfg.Admission(core.NodeID(id)); a.State != core.AdmissionNoVote {
			have++
		}
	}
	if force {
		return have >= cfg.Majority()
	}
	return have >= len(cfg.Voters())
}

func formatUnreadyMembers(missing []api.UnreadyMember) string {
	texts := make([]string, len(missing))
	for i, m := range missing {
		texts[i] = m.ID + ": " + m.Reason
	}
	return strings.Join(texts, "; ")
}

// MemberReadiness returns the members that can execute blocks of the given version, and the voters that cannot. A
// member is ready if it has the code and its trial migration produces the same state root as on the first member that
// migrated the same state. That state is st or, on a node that only observes the chain, its latest snapshot. A learner
// that is not ready is listed in missing only if it has the code or its trial timed out.
func (u *Coordinator) MemberReadiness(
	ctx context.Context, st *statemachine.State, version string,
) (ready []string,
	missing []api.UnreadyMember,
) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	on := replication.Ref{Height: st.Height(), Hash: st.BlockHash()}
	members := u.cfg.Election.Status().Cfg.Members // sorted by id
	trials, errs := make([]peerapi.TrialResult, len(members)), make([]error, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { trials[i], errs[i] = u.runTrial(ctx, string(m.ID), on, version) })
	}
	wg.Wait()
	first := map[replication.Ref]int{} // for each state, the index of the first member that migrated it
	for i, m := range members {
		reason := ""
		j, known := first[trials[i].On]
		switch {
		case errs[i] != nil && !m.Voter && !errors.Is(errs[i], errTrialTimeout):
			continue
		case errs[i] != nil:
			// A peer's error starts with its ID, which UnreadyMember already contains.
			reason = strings.TrimPrefix(errs[i].Error(), string(m.ID)+": ")
		case trials[i] == (peerapi.TrialResult{}):
			reason = noStateYet
		case known && trials[i].Root != trials[j].Root:
			reason = fmt.Sprintf("the node's code for version %s differs from the code on %s: the trial migrations "+
				"produced different results", version,
				members[j].ID)
		case !known:
			first[trials[i].On] = i
		}
		if reason != "" {
			missing = append(missing, api.UnreadyMember{ID: string(m.ID), Reason: reason})
		} else {
			ready = append(ready, string(m.ID))
		}
	}
	return ready, missing
}

// errTrialTimeout means that a member's trial did not finish in time, which says nothing about the member's binary.
var errTrialTimeout = fmt.Errorf("timed out after %v", readyTimeout)

// runTrial runs the trial migration on one member. If it misses the deadline of ctx, the error starts with
// [errTrialTimeout].
func (u *Coordinator) runTrial(
	ctx context.Context, id string, on replication.Ref, version string,
) (trial peerapi.TrialResult, err error) {
	if id == u.cfg.ID {
		trial, err = u.cfg.Engine.TryMigrate(ctx, on, version)
	} else {
		trial, err = u.cfg.Client.TryMigrate(ctx, id, on, version)
	}
	switch deadline, _ := ctx.Deadline(); {
	case err == nil || time.Now().Before(deadline):
		return trial, err
	case errors.Is(err, context.DeadlineExceeded):
		return trial, fmt.Errorf("%w in the trial migration", errTrialTimeout)
	default: // the member knows more, for example that an earlier trial is still running
		return trial, fmt.Errorf("%w: %w", errTrialTimeout, err)
	}
}

// Status returns the chain's version history and the pending proposal, if any. It queries all members to find out
// whether they are ready, and which replicas are outdated.
func (u *Coordinator) Status(ctx context.Context) api.Upgrade {
	st := u.cfg.Chain.State()
	var out api.Upgrade
	var wg sync.WaitGroup // both queries may wait for the same unresponsive member
	wg.Go(func() { out = u.memberStatus(ctx, st) })
	outdated, tooMany := u.outdatedReplicas(ctx, st)
	wg.Wait()
	out.OutdatedReplicas, out.TooManyReplicas = outdated, tooMany
	return out
}

// memberStatus is like [Coordinator.Status], but omits the replicas.
func (u *Coordinator) memberStatus(ctx context.Context, st *statemachine.State) api.Upgrade {
	out := api.Upgrade{ChainVersion: st.ChainVersion()}
	for _, v := range st.Versions() {
		out.Versions = append(out.Versions, api.VersionRange(v))
	}
	p := st.Proposal()
	if p == nil {
		// A node without the new code is stuck at the last block of the old version. It can tell that the upgrade is
		// complete only from the leader's greater height.
		if st.OutgoingVersion() != "" && u.cfg.View.Load().LeaderHeight <= st.Height() {
			out.Proposal = &api.UpgradeProposal{
				Version: st.ChainVersion(), Phase: api.PhaseActivating,
				Ready: []string{}, Missing: []api.UnreadyMember{},
			}
		}
		return out
	}
	listeners, approvers := st.Listeners(), st.Approvers()
	ready, missing := u.MemberReadiness(ctx, st, p.Version)
	out.Proposal = &api.UpgradeProposal{
		Version: p.Version, ProposedAt: p.Height, Phase: api.PhaseSwitching, Force: p.Force,
		Listeners: api.Confirmations{Have: p.Confirmations(&listeners), Need: listeners.Quorum},
		Approvers: api.Confirmations{Have: p.Confirmations(&approvers), Need: approvers.Quorum},
		Ready:     append([]string{}, ready...), Missing: append([]api.UnreadyMember{}, missing...),
	}
	switch {
	case st.ProposalProblem() != "":
		out.Proposal.Phase = api.PhaseConfirming
	case !u.enoughNodesReady(ready, p.Force):
		out.Proposal.Phase = api.PhaseWaiting
	}
	return out
}

// noStateYet is the reason reported for a new node that has the code but no state to migrate. This resolves itself,
// because all nodes store a snapshot at the proposal's block, which the new node can then install.
const noStateYet = "the node has the code, but no chain state yet"

// CheckProposal returns an error if version should not be proposed because no node passes its trial migration.
func (u *Coordinator) CheckProposal(ctx context.Context, version string) error {
	ready, missing := u.MemberReadiness(ctx, u.cfg.Chain.State(), version)
	reported := func(reason string) bool {
		return slices.ContainsFunc(missing, func(m api.UnreadyMember) bool {
			return strings.HasPrefix(m.Reason, reason)
		})
	}
	switch {
	case len(ready) > 0 || reported(noStateYet):
		return nil
	case reported(errTrialTimeout.Error()):
		return fmt.Errorf("%s was not proposed, because its trial timed out on some nodes and passed on none: "+
			"try again when those nodes are less busy; %s", version, formatUnreadyMembers(missing))
	default:
		return fmt.Errorf("no node can run %s: install a binary with a working implementation of that "+
			"version first; %s", version, formatUnreadyMembers(missing))
	}
}

// statusCache caches the latest result of [Coordinator.cachedStatus]. The result is reused for a while, because
// computing it makes every voter run a trial migration.
type statusCache struct {
	turn   chan struct{} // a lock, held while a caller queries the voters
	about  upgradeState
	status api.Upgrade
	until  time.Time // when the cached status expires
}

// upgradeState is the part of a chain's state that an upgrade changes.
type upgradeState struct {
	version, switchFrom string
	proposed            block.Height
	confirmed           int
}

func upgradeStateOf(st *statemachine.State) upgradeState {
	s := upgradeState{version: st.ChainVersion(), switchFrom: st.OutgoingVersion()}
	if p := st.Proposal(); p != nil {
		s.proposed, s.confirmed = p.Height, len(p.Confirmed)
	}
	return s
}

// cachedStatus is like Status, but caches its result so that it is cheap for many callers. The information about the
// chain is always current, and the information about the voters is at most a few seconds old.
func (u *Coordinator) cachedStatus(ctx context.Context) (api.Upgrade, error) {
	s := &u.shared
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return api.Upgrade{}, ctx.Err()
	}
	defer func() { <-s.turn }()
	st := u.cfg.Chain.State()
	if about := upgradeStateOf(st); about != s.about || !time.Now().Before(s.until) {
		started := time.Now()
		status := u.Status(ctx)
		if ctx.Err() != nil { // do not cache a result that was cut short
			return status, nil
		}
		s.about, s.status = about, status
		s.until = time.Now().Add(min(max(readyInterval, trialShare*time.Since(started)), maxTrialDelay))
	}
	status := s.status
	status.Migration = cluster.MigrationStatus(st)
	return status, nil
}
