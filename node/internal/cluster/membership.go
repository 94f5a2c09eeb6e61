package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// takeoverWait bounds how long a request waits for the takeover of this node.
const takeoverWait = 2 * time.Second

// Election is the part of driver.Node that a Membership needs.
type Election interface {
	Status() core.Status
	Members() []driver.Member
	InviteMember(ctx context.Context, id core.NodeID, info string, checks ...driver.Check) error
	RemoveMember(ctx context.Context, id core.NodeID, checks ...driver.Check) error
	LeaveMember(ctx context.Context, id core.NodeID, checks ...driver.Check) error
	PromoteMember(ctx context.Context, id core.NodeID) error
	Transfer(ctx context.Context, to core.NodeID) error
}

// MembershipConfig has the settings and dependencies of a Membership.
type MembershipConfig struct {
	ID       string // of this node
	Election Election
	Client   *peerapi.Client
	Peers    *PeerList
	View     *pubsub.Value[replication.View]    // of the owner loop
	Reports  interface{ Cluster() api.Cluster } // *PeerStatus
	Events   Publisher
}

// Publisher publishes events to the subscribers of the API.
type Publisher interface{ Publish(e api.Event) }

// Membership makes the changes that an operator asks for: of the members and of the leader. Any node accepts a request
// and passes it to the leader. It owns no state; the members are in the election's configuration.
type Membership struct {
	cfg MembershipConfig
}

// NewMembership returns a Membership.
func NewMembership(cfg MembershipConfig) *Membership { return &Membership{cfg: cfg} }

// Change makes one change of the members and returns when a majority has it. A leader that is to be removed transfers
// its leadership first. An error for the operator is a *api.Error.
func (m *Membership) Change(ctx context.Context, req api.MemberRequest) error {
	v := m.afterTakeover(ctx)
	if v.Leader == "" {
		return api.NoLeader(0)
	}
	if v.Leading && req.ID == m.cfg.ID && (req.Op == api.MemberRemove || req.Op == api.MemberLeave) {
		if err := checkRemovable(m.cfg.Election.Status().Cfg, req); err != nil {
			return err
		}
		if err := m.TransferLeadership(ctx, ""); err != nil {
			return err
		}
		if v = m.cfg.View.Load(); v.Leading || v.Leader == "" {
			return api.NoLeader(0)
		}
	}
	if v.Leading {
		return m.explain(req, m.changeAsLeader(ctx, req))
	}
	return leaderAnswer(v.Leader, m.cfg.Client.ChangeMember(ctx, v.Leader, req))
}

// afterTakeover returns the view. On a node that has just been elected it waits for the end of the takeover first: the
// others know their new leader earlier, and the next request may follow a transfer at once.
func (m *Membership) afterTakeover(ctx context.Context) *replication.View {
	ctx, cancel := context.WithTimeout(ctx, takeoverWait)
	defer cancel()
	m.cfg.View.Wait(ctx, func(v *replication.View) bool {
		return v.Leading || m.cfg.Election.Status().Role != core.RoleLeader
	})
	return m.cfg.View.Load()
}

// ChangeForPeer is Change for another node. It fails if this node does not lead: a request is passed on once only.
func (m *Membership) ChangeForPeer(ctx context.Context, req api.MemberRequest) error {
	if !m.afterTakeover(ctx).Leading {
		return fmt.Errorf("%s does not lead", m.cfg.ID)
	}
	return m.Change(ctx, req)
}

func (m *Membership) changeAsLeader(ctx context.Context, req api.MemberRequest) error {
	id := core.NodeID(req.ID)
	switch req.Op {
	case api.MemberAdd, api.MemberReplace:
		return m.add(ctx, req)
	case api.MemberRemove, api.MemberLeave:
		if req.Op == api.MemberRemove && !req.Force {
			if err := health.MayLoseBlocks(new(m.cfg.Reports.Cluster()), req.ID); err != nil {
				return api.Rejected(err.Error() + ", or use --force if they may be lost")
			}
		}
		// The election checks again when the change has its turn: other members may be gone by then (PROTOCOL R14).
		check := func(cfg core.Configuration) error { return checkRemovable(cfg, req) }
		if req.Op == api.MemberLeave {
			return m.cfg.Election.LeaveMember(ctx, id, check)
		}
		return m.cfg.Election.RemoveMember(ctx, id, check)
	case api.MemberPromote:
		return m.cfg.Election.PromoteMember(ctx, id)
	}
	return api.Malformed(fmt.Sprintf("unknown operation %.32q", req.Op))
}

func (m *Membership) add(ctx context.Context, req api.MemberRequest) error {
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
		if err == nil && req.Op == api.MemberReplace {
			return m.checkReplaceable(cfg, req.ID)
		}
		return err
	}
	return m.cfg.Election.InviteMember(ctx, core.NodeID(req.ID), info, check)
}

// checkAddable returns the key and the addresses of a node that may be added to cfg. A member that answers keeps its
// key unless req.Force is set: another key would lock it out.
func (m *Membership) checkAddable(cfg core.Configuration, req api.MemberRequest) (peerapi.Admission, error) {
	a, err := m.cfg.Peers.admission(cfg, req)
	if err != nil {
		return a, api.Rejected(err.Error())
	}
	if a.Key == nil {
		return a, nil
	}
	if req.ID == m.cfg.ID {
		return a, api.Rejected(req.ID + " leads: it is a member")
	}
	if _, isMember := cfg.Member(core.NodeID(req.ID)); !isMember || req.Force {
		return a, nil
	}
	for _, p := range m.cfg.Peers.in(cfg) {
		// A member that is connected may only be slow to answer the election.
		if p.ID == req.ID && !p.PublicKey.Equal(a.Key) &&
			(m.alive(req.ID) || slices.Contains(m.cfg.Client.Connected(), req.ID)) {
			return a, api.Rejected(fmt.Sprintf(
				"%s is a member that answers, with key %x: remove it first, or use --force if it is to "+
					"be locked out at once", req.ID, []byte(p.PublicKey)))
		}
	}
	return a, nil
}

// checkReplaceable refuses to lock out a voter that the majority needs: only a recovery could admit its successor. The
// link shows at once that another voter was locked out a moment ago.
func (m *Membership) checkReplaceable(cfg core.Configuration, id string) error {
	connected := m.cfg.Client.Connected()
	working := slices.DeleteFunc(slices.Clone(cfg.Voters()), func(v core.NodeID) bool {
		other := string(v)
		return other == id || other != m.cfg.ID && (!m.alive(other) || !slices.Contains(connected, other))
	})
	if cfg.IsVoter(core.NodeID(id)) && len(working) < cfg.Majority() {
		return api.Rejected(fmt.Sprintf("without %s only %s would vote, and %d voters are needed", id, join(working),
			cfg.Majority()))
	}
	return nil
}

func (m *Membership) alive(id string) bool {
	return slices.ContainsFunc(m.cfg.Election.Members(), func(x driver.Member) bool {
		return string(x.ID) == id && x.Alive
	})
}

// checkRemovable refuses a change of cfg that leaves a single voter, unless req.Force is set: everything acknowledged
// would be on one disk.
func checkRemovable(cfg core.Configuration, req api.MemberRequest) error {
	voters := cfg.Voters()
	switch {
	case !cfg.IsVoter(core.NodeID(req.ID)):
		return nil
	case len(voters) == 1:
		return api.Rejected(req.ID + " is the only voter: nothing would be left")
	case len(voters) == 2 && !req.Force:
		left := voters[0]
		if string(left) == req.ID {
			left = voters[1]
		}
		return api.Rejected(fmt.Sprintf(
			"only %s would be left to vote, and all would be lost with its disk: use --force if that is meant",
			left))
	}
	return nil
}

// explain converts an error of the election into one for the operator.
func (m *Membership) explain(req api.MemberRequest, err error) error {
	rejected := func(format string, args ...any) error { return api.Rejected(fmt.Sprintf(format, args...)) }
	if refused, ok := errors.AsType[*api.Error](err); ok {
		return refused
	}
	switch {
	case err == nil, errors.Is(err, core.ErrNoChange):
		return nil
	case errors.Is(err, core.ErrUnsafe):
		return rejected(
			"without %s the voters that answer would be no majority, and nothing could be decided any more: "+
				"start one that is down first, or install the new program where it is missing", req.ID)
	case errors.Is(err, core.ErrNotMember):
		var ids []core.NodeID
		for _, x := range m.cfg.Election.Status().Cfg.Members {
			ids = append(ids, x.ID)
		}
		return rejected("%q is no member; the members are %s", req.ID, join(ids))
	case errors.Is(err, core.ErrNotCaughtUp):
		return rejected("%s has not caught up with the leader, or does not answer it: it is promoted when it has",
			req.ID)
	case errors.Is(err, core.ErrSelf), errors.Is(err, core.ErrTooManyAdmissions),
		errors.Is(err, core.ErrTooManyMembers):
		return rejected("%v", err)
	case errors.Is(err, core.ErrReconfiguring):
		return unavailable("a majority has not acknowledged the change; it may still come about")
	case errors.Is(err, core.ErrNotLeader), errors.Is(err, driver.ErrClosed):
		return unavailable(err.Error())
	}
	return err
}

func unavailable(message string) error {
	return &api.Error{Status: 503, Code: api.CodeUnavailable, Message: message}
}

// join lists ids in a sentence.
func join(ids []core.NodeID) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = string(id)
	}
	return strings.Join(texts, ", ")
}

// Observe applies a configuration if it is new: it changes which nodes may connect, and publishes the differences. For
// the owner loop.
func (m *Membership) Observe(cfg core.Configuration) {
	old, changed := m.cfg.Peers.Update(cfg)
	if !changed {
		return
	}
	for _, e := range MemberChanges(old, cfg) {
		e.Alive = m.alive(e.ID)
		m.cfg.Events.Publish(api.Event{Member: &e})
	}
}

// MemberChanges returns the differences between two configurations, by id.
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

// TransferLeadership transfers the leadership to the voter to, "" for the best one, and returns when another node
// leads. An error for the operator is a *api.Error.
func (m *Membership) TransferLeadership(ctx context.Context, to string) error {
	v := m.afterTakeover(ctx)
	switch {
	case v.Leader == "":
		return api.NoLeader(0)
	case v.Leader == to:
		return nil
	case !v.Leading:
		return leaderAnswer(v.Leader, m.cfg.Client.TransferLeadership(ctx, v.Leader, to))
	}
	err := m.cfg.Election.Transfer(ctx, core.NodeID(to))
	switch {
	case errors.Is(err, core.ErrNotVoter):
		return api.Rejected(fmt.Sprintf("%q is not another voter of the cluster; the voters are %s", to,
			join(m.cfg.Election.Status().Cfg.Voters())))
	case errors.Is(err, core.ErrUnfit):
		return api.Rejected(fmt.Sprintf(`%q has "lead": "last", or is not fit to lead: see status`, to))
	case errors.Is(err, core.ErrUnreachable):
		return unavailable(fmt.Sprintf("%q does not answer the leader", to))
	case errors.Is(err, core.ErrTransferring), errors.Is(err, core.ErrNotLeader),
		errors.Is(err, driver.ErrTransferFailed):
		return unavailable(err.Error())
	}
	return err
}

// TransferForPeer is TransferLeadership for another node. It fails if this node does not lead.
func (m *Membership) TransferForPeer(ctx context.Context, to string) error {
	if !m.afterTakeover(ctx).Leading {
		return fmt.Errorf("%s does not lead", m.cfg.ID)
	}
	return m.TransferLeadership(ctx, to)
}

// leaderAnswer converts the result of a request to the leader into one for the operator.
func leaderAnswer(leader string, err error) error {
	if _, refused := errors.AsType[*api.Error](err); err == nil || refused {
		return err
	}
	if errors.Is(err, peerapi.ErrMalformed) {
		return fmt.Errorf("answer of the leader %s: %w", leader, err)
	}
	return unavailable(fmt.Sprintf("ask the leader %s: %v", leader, err))
}
