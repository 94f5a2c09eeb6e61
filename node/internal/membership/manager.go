package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// takeoverTimeout is how long a request waits for this node to finish its takeover after winning an election, or to
// learn of the new leader after a transfer.
const takeoverTimeout = 2 * time.Second

// Election is the part of driver.Node that a Manager needs.
type Election interface {
	Status() core.Status
	Members() []driver.Member
	InviteMember(ctx context.Context, id core.NodeID, info string, checks ...driver.Check) error
	RemoveMember(ctx context.Context, id core.NodeID, checks ...driver.Check) error
	LeaveMember(ctx context.Context, id core.NodeID, checks ...driver.Check) error
	PromoteMember(ctx context.Context, id core.NodeID) error
	Transfer(ctx context.Context, to core.NodeID) error
}

// ManagerConfig contains the settings and dependencies of a Manager.
type ManagerConfig struct {
	ID       string // this node's id
	Election Election
	Client   *peerapi.Client
	Peers    *PeerList
	View     *pubsub.Value[replication.View] // published by the owner loop
	Reports  Poller
	Events   interface{ Publish(e api.Event) }
}

// Poller polls the members for their current status. *cluster.StatusPoller implements it.
type Poller interface {
	PollCluster(ctx context.Context) api.Cluster
}

// Manager carries out operator requests to change the members or transfer leadership. Any node accepts a request
// and forwards it to the leader. Manager is stateless, because the members are stored in the election's
// configuration.
type Manager struct {
	cfg ManagerConfig
}

// NewManager returns a Manager.
func NewManager(cfg ManagerConfig) *Manager { return &Manager{cfg: cfg} }

// ChangeMember applies one membership change, and returns once a majority has stored it. If the member to be removed is
// the leader, it transfers leadership first. Errors meant for the operator are of type *api.Error.
func (m *Manager) ChangeMember(ctx context.Context, req adminapi.MemberRequest) error {
	v := m.awaitTakeover(ctx)
	if v.Leader == "" {
		return apierror.NoLeader(0)
	}
	if v.Leading && req.ID == m.cfg.ID && (req.Op == adminapi.MemberRemove || req.Op == adminapi.MemberLeave) {
		if err := checkRemovable(m.cfg.Election.Status().Cfg, req); err != nil {
			return err
		}
		if err := m.TransferLeadership(ctx, ""); err != nil {
			return err
		}
		if v = m.cfg.View.Load(); v.Leading || v.Leader == "" {
			return apierror.NoLeader(0)
		}
	}
	if v.Leading {
		return m.toAPIError(req, m.changeAsLeader(ctx, req))
	}
	return forwardError(v.Leader, m.cfg.Client.ChangeMember(ctx, v.Leader, req))
}

// awaitTakeover returns the current view. If this node has just been elected, it first waits for the takeover to
// finish. Other nodes learn of their new leader before that, so a request may arrive immediately after a leadership
// transfer.
func (m *Manager) awaitTakeover(ctx context.Context) *replication.View {
	ctx, cancel := context.WithTimeout(ctx, takeoverTimeout)
	defer cancel()
	m.cfg.View.Wait(ctx, func(v *replication.View) bool {
		return v.Leading || m.cfg.Election.Status().Role != core.RoleLeader
	})
	return m.cfg.View.Load()
}

// ChangeForPeer handles a [Manager.ChangeMember] that another node has forwarded. It fails if this node is not the
// leader, so that a request is forwarded at most once.
func (m *Manager) ChangeForPeer(ctx context.Context, req adminapi.MemberRequest) error {
	if !m.awaitTakeover(ctx).Leading {
		return fmt.Errorf("%s is not the leader", m.cfg.ID)
	}
	return m.ChangeMember(ctx, req)
}

func (m *Manager) changeAsLeader(ctx context.Context, req adminapi.MemberRequest) error {
	id := core.NodeID(req.ID)
	switch req.Op {
	case adminapi.MemberAdd, adminapi.MemberReplace:
		return m.add(ctx, req)
	case adminapi.MemberRemove, adminapi.MemberLeave:
		mustKeepHistory := req.Op == adminapi.MemberRemove && !req.Force
		var reports api.Cluster
		if mustKeepHistory {
			reports = m.cfg.Reports.PollCluster(ctx)
		}
		// The election runs this check just before it applies the change, because other members may have been removed
		// while the request was queued (PROTOCOL R14).
		check := func(cfg core.Configuration) error {
			if mustKeepHistory {
				return cmp.Or(checkHistoryKept(cfg, reports, req), checkRemovable(cfg, req))
			}
			return checkRemovable(cfg, req)
		}
		if req.Op == adminapi.MemberLeave {
			return m.cfg.Election.LeaveMember(ctx, id, check)
		}
		return m.cfg.Election.RemoveMember(ctx, id, check)
	case adminapi.MemberPromote:
		return m.cfg.Election.PromoteMember(ctx, id)
	}
	return apierror.Malformed(fmt.Sprintf("unknown operation %.32q", req.Op))
}

// checkHistoryKept refuses the removal of a member that may store history that the other members of cfg lack.
// Unless the member is down, they can still copy its blocks, so a quorum of them must have done so.
func checkHistoryKept(cfg core.Configuration, reports api.Cluster, req adminapi.MemberRequest) error {
	reports.Members = slices.DeleteFunc(slices.Clone(reports.Members), func(m api.ClusterMember) bool {
		_, isMember := cfg.Member(core.NodeID(m.ID))
		return !isMember
	})
	for i, m := range reports.Members {
		reports.Members[i].Voter = cfg.IsVoter(core.NodeID(m.ID))
	}
	if err := health.CheckHistoryRedundant(&reports, req.ID); err != nil {
		return apierror.Rejected(err.Error() + " (--force accepts the loss)")
	}
	if m, _ := health.FindMember(&reports, req.ID); health.IsDown(m) || req.AllowFewerCopies {
		return nil
	}
	if err := health.CheckCopiesAfterRemoval(&reports, req.ID); err != nil {
		return apierror.Rejected(err.Error() + " (--allow-fewer-copies accepts the risk)")
	}
	return nil
}

func (m *Manager) add(ctx context.Context, req adminapi.MemberRequest) error {
	a, err := m.checkAddable(m.cfg.Election.Status().Cfg, req)
	if err != nil {
		return err
	}
	info := ""
	if a.Key != nil {
		info = a.Encode()
	}
	check := func(cfg core.Configuration) error {
		_, err := m.checkAddable(cfg, req)
		if err == nil && req.Op == adminapi.MemberReplace {
			return m.checkReplaceable(cfg, req.ID)
		}
		return err
	}
	return m.cfg.Election.InviteMember(ctx, core.NodeID(req.ID), info, check)
}

// checkAddable validates a request to add a node to cfg, and returns the node's key and address. Unless req.Force is
// set, it refuses to change the key of a responsive member, because that would lock the member out.
func (m *Manager) checkAddable(cfg core.Configuration, req adminapi.MemberRequest) (peerapi.Admission, error) {
	a, err := m.cfg.Peers.parseAdmission(cfg, req)
	if err != nil {
		return a, apierror.Rejected(err.Error())
	}
	if a.Key == nil {
		return a, nil
	}
	if req.ID == m.cfg.ID {
		return a, apierror.Rejected(req.ID + " is the leader, so it is already a member")
	}
	if _, isMember := cfg.Member(core.NodeID(req.ID)); !isMember || req.Force {
		return a, nil
	}
	for _, p := range m.cfg.Peers.admittedBy(cfg) {
		// Treat a connected member as responsive too: it may merely be slow to respond to election messages.
		if p.ID == req.ID && !p.PublicKey.Equal(a.Key) &&
			(m.isAlive(req.ID) || slices.Contains(m.cfg.Client.Connected(), req.ID)) {
			return a, apierror.Rejected(fmt.Sprintf(
				"%s is a live member with key %x: remove the member first, or use --force to revoke that "+
					"key immediately",
				req.ID, []byte(p.PublicKey)))
		}
	}
	return a, nil
}

// checkReplaceable refuses to lock out a voter that is needed for a majority, because only a disaster recovery could
// then admit its replacement. It also checks the peer connections, which reveal immediately if another voter has just
// been locked out.
func (m *Manager) checkReplaceable(cfg core.Configuration, id string) error {
	connected := m.cfg.Client.Connected()
	working := slices.DeleteFunc(slices.Clone(cfg.Voters()), func(v core.NodeID) bool {
		other := string(v)
		return other == id || other != m.cfg.ID && (!m.isAlive(other) || !slices.Contains(connected, other))
	})
	isWorking := func(v core.NodeID) bool { return slices.Contains(working, v) }
	if cfg.IsVoter(core.NodeID(id)) && !cfg.HasQuorum(isWorking) {
		return apierror.Rejected(fmt.Sprintf(
			"without %s, the only available voters would be %s, but a majority requires %d",
			id, joinIDs(working), cfg.Majority()))
	}
	return nil
}

func (m *Manager) isAlive(id string) bool {
	return slices.ContainsFunc(m.cfg.Election.Members(), func(x driver.Member) bool {
		return string(x.ID) == id && x.Alive
	})
}

// checkRemovable refuses to remove the last voter. Unless req.Force is set, it also refuses to leave a single voter,
// because all acknowledged data would then depend on one disk.
func checkRemovable(cfg core.Configuration, req adminapi.MemberRequest) error {
	voters := cfg.Voters()
	switch {
	case !cfg.IsVoter(core.NodeID(req.ID)):
		return nil
	case len(voters) == 1:
		return apierror.Rejected(req.ID + " is the only voter and cannot be removed")
	case len(voters) == 2 && !req.Force:
		left := voters[0]
		if string(left) == req.ID {
			left = voters[1]
		}
		return apierror.Rejected(fmt.Sprintf(
			"only %s would be left to vote, so a single disk failure would lose all data: use --force to "+
				"accept that risk",
			left))
	}
	return nil
}

// toAPIError translates an error from the election into an error that an operator can act on.
func (m *Manager) toAPIError(req adminapi.MemberRequest, err error) error {
	rejected := func(format string, args ...any) error { return apierror.Rejected(fmt.Sprintf(format, args...)) }
	if refused, ok := errors.AsType[*api.Error](err); ok {
		return refused
	}
	switch {
	case err == nil, errors.Is(err, core.ErrNoChange):
		return nil
	case errors.Is(err, core.ErrUnsafe):
		return rejected(
			"without %s, the responding voters would not form a majority: first bring back the voters that are down "+
				"or lack the new binary", req.ID)
	case errors.Is(err, core.ErrNotMember):
		var ids []core.NodeID
		for _, x := range m.cfg.Election.Status().Cfg.Members {
			ids = append(ids, x.ID)
		}
		return rejected("%q is not a member; the members are %s", req.ID, joinIDs(ids))
	case errors.Is(err, core.ErrNotCaughtUp):
		return rejected(
			"%s has not caught up with the leader or is not responding, and will be promoted automatically "+
				"after catching up",
			req.ID)
	case errors.Is(err, core.ErrSelf), errors.Is(err, core.ErrTooManyAdmissions),
		errors.Is(err, core.ErrTooManyMembers):
		return rejected("%v", err)
	case errors.Is(err, core.ErrReconfiguring):
		return unavailableError("a majority has not acknowledged the change; it may still take effect")
	case errors.Is(err, core.ErrNotLeader), errors.Is(err, driver.ErrClosed):
		return unavailableError(err.Error())
	}
	return err
}

func unavailableError(message string) error {
	return &api.Error{Status: 503, Code: api.CodeUnavailable, Message: message}
}

// joinIDs formats ids as a comma-separated list.
func joinIDs(ids []core.NodeID) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = string(id)
	}
	return strings.Join(texts, ", ")
}

// ApplyConfiguration applies cfg if it is a new configuration: it updates the list of nodes that may connect, and
// publishes an event for each changed member. It must be called from the owner loop.
func (m *Manager) ApplyConfiguration(cfg core.Configuration) {
	old, changed := m.cfg.Peers.update(cfg)
	if !changed {
		return
	}
	for _, e := range MemberChanges(old, cfg) {
		e.Alive = m.isAlive(e.ID)
		m.cfg.Events.Publish(api.Event{Member: &e})
	}
}

// MemberChanges returns an event for each member that was added, removed, promoted, demoted or moved between two
// configurations.
func MemberChanges(old, now core.Configuration) []api.MemberEvent {
	var out []api.MemberEvent
	add := func(id core.NodeID, change string, voter bool) {
		out = append(out, api.MemberEvent{
			ID: string(id), Change: change, Voter: voter,
			ConfigVersion: now.Version.Ver,
		})
	}
	for _, m := range old.Members {
		if x, ok := now.Member(m.ID); !ok || x.Inc != m.Inc {
			add(m.ID, "removed", false)
		}
	}
	for _, m := range now.Members {
		x, ok := old.Member(m.ID)
		switch {
		case !ok || x.Inc != m.Inc:
			add(m.ID, "added", m.Voter)
		case m.Voter && !x.Voter:
			add(m.ID, "promoted", true)
		case !m.Voter && x.Voter:
			add(m.ID, "demoted", false)
		case m.Addr != x.Addr:
			add(m.ID, "moved", m.Voter)
		}
	}
	return out
}

// TransferLeadership transfers leadership to the given voter, or to the most suitable voter if to is "". It returns
// once another node is the leader. Errors meant for the operator are of type *api.Error.
func (m *Manager) TransferLeadership(ctx context.Context, to string) error {
	v := m.awaitTakeover(ctx)
	switch {
	case v.Leader == "":
		return apierror.NoLeader(0)
	case v.Leader == to:
		return nil
	case !v.Leading:
		return m.forwardTransfer(ctx, v, to)
	}
	err := m.cfg.Election.Transfer(ctx, core.NodeID(to))
	switch {
	case errors.Is(err, core.ErrNotVoter):
		return apierror.Rejected(fmt.Sprintf("%q is not another voter of the cluster; the voters are %s", to,
			joinIDs(m.cfg.Election.Status().Cfg.Voters())))
	case errors.Is(err, core.ErrUnfit):
		return apierror.Rejected(fmt.Sprintf(`%q has "lead": "last", or is not fit to lead: see status`, to))
	case errors.Is(err, core.ErrUnreachable):
		return unavailableError(fmt.Sprintf("%q is not responding to the leader", to))
	case errors.Is(err, core.ErrTransferring), errors.Is(err, core.ErrNotLeader),
		errors.Is(err, driver.ErrTransferFailed):
		return unavailableError(err.Error())
	}
	return err
}

// forwardTransfer asks the leader in view v to transfer leadership. The old leader may hear from its successor before
// this node does, so forwardTransfer then waits briefly until this node can name the new leader too.
func (m *Manager) forwardTransfer(ctx context.Context, v *replication.View, to string) error {
	if err := m.cfg.Client.TransferLeadership(ctx, v.Leader, to); err != nil {
		return forwardError(v.Leader, err)
	}
	ctx, cancel := context.WithTimeout(ctx, takeoverTimeout)
	defer cancel()
	m.cfg.View.Wait(ctx, func(next *replication.View) bool { return next.Term > v.Term && next.Leader != "" })
	return nil
}

// TransferForPeer handles a [Manager.TransferLeadership] that another node has forwarded. It fails if this node is not
// the leader.
func (m *Manager) TransferForPeer(ctx context.Context, to string) error {
	if !m.awaitTakeover(ctx).Leading {
		return fmt.Errorf("%s is not the leader", m.cfg.ID)
	}
	return m.TransferLeadership(ctx, to)
}

// forwardError translates the error from a request forwarded to the leader into an error for the operator.
func forwardError(leader string, err error) error {
	if _, refused := errors.AsType[*api.Error](err); err == nil || refused {
		return err
	}
	if errors.Is(err, peerapi.ErrMalformed) {
		return fmt.Errorf("response from the leader %s: %w", leader, err)
	}
	return unavailableError(fmt.Sprintf("forward the request to the leader %s: %v", leader, err))
}
