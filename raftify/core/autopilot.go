package core

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// autopilot decides which membership changes a leader makes automatically (see [Membership]), and when a requested
// change is due. It admits joining nodes (R26.9), promotes learners that have caught up (R17), and demotes dead voters
// so that the cluster can survive a further failure (R16). It only proposes changes, and [Core.Reconfigure] checks that
// they are safe.
type autopilot struct {
	timeout time.Duration // see [Timing.MinElection]
	paused  bool          // see [Core.SetPaused]

	// since is the configuration version of this leader's latest membership change, or the first version of its term if
	// it has made none. Later versions differ only in [Configuration.Register], so a node that has at least this
	// version knows the current members.
	since        ConfigVersion
	joinRequests map[NodeID]joinRequest
	caughtUp     map[NodeID]Instant        // the time since which each learner has been caught up
	removals     map[NodeID]pendingRemoval // requests to demote or remove a voter that await confirmation
}

// clusterView is the input of the [autopilot]: what the leader knows about the cluster at one moment.
type clusterView struct {
	Membership // zero without [Options.Membership]

	now          Instant
	leader       NodeID
	cfg          Configuration
	others       []memberView // all members except the leader, sorted by id
	awaitsVoters bool         // see [Hook.AwaitsVoters]
}

// memberView is what the leader knows about one other member.
type memberView struct {
	Member

	ack        ackState
	responding bool          // see [ackTracker.recentlyAcked]
	sinceAck   time.Duration // see [ackTracker.timeSinceAck]
	unheard    bool          // see [reachability.isSilent]
	hasData    bool          // see [Hook.CaughtUp]; set only for learners
	outdated   bool          // see [Hook.Outdated]; set only for voters
}

// member returns the view of the member id, and whether it is one of the leader's fellow members.
func (v clusterView) member(id NodeID) (memberView, bool) {
	if i := slices.IndexFunc(v.others, func(m memberView) bool { return m.ID == id }); i >= 0 {
		return v.others[i], true
	}
	return memberView{}, false
}

// caughtUpTimeouts is the number of election timeouts for which a learner must stay caught up before it is promoted.
// The wait shows that the learner can keep up with new data (R17).
const caughtUpTimeouts = 2

func (a *autopilot) clone() autopilot {
	d := *a
	d.joinRequests = maps.Clone(a.joinRequests)
	d.caughtUp = maps.Clone(a.caughtUp)
	d.removals = maps.Clone(a.removals)
	return d
}

// start begins the work of a leader whose first configuration has the given version.
func (a *autopilot) start(version ConfigVersion) { a.since = version }

// stop discards everything that is valid only in the leader's term.
func (a *autopilot) stop() { a.joinRequests, a.caughtUp, a.removals = nil, nil, nil }

// recordChange records that the leader has made the change ch, which resulted in the given version.
func (a *autopilot) recordChange(ch Change, version ConfigVersion) {
	a.since = version
	// The change completes any join request from the affected node, unless it is a demotion. A demotion is only the
	// first step in replacing a voter that has lost its disk, so the request is still needed. See
	// [autopilot.joinChanges].
	if ch.Kind != ChangeDemote {
		delete(a.joinRequests, ch.Member.ID)
	}
	delete(a.caughtUp, ch.Member.ID)
	// Pending requests to demote or remove a voter were checked against the old set of voters, so they must start over.
	a.removals = nil
}

// isCurrent reports whether a node with the given configuration version knows the current members.
func (a *autopilot) isCurrent(version ConfigVersion) bool { return version.Compare(a.since) >= 0 }

// proposeChanges returns the automatic changes that are due, most urgent first: join requests, promotions, and then a
// demotion.
func (a *autopilot) proposeChanges(v clusterView) []Change {
	// Ignore [Core.SetPaused] if the application cannot make progress without a change of voters.
	paused := a.paused && !v.awaitsVoters
	changes := a.joinChanges(v, paused)
	if paused {
		return changes
	}
	for _, m := range v.others {
		if a.shouldPromote(v, m) && a.hasKeptUp(v, m.ID) {
			changes = append(changes, Change{Kind: ChangePromote, Member: Member{ID: m.ID}})
		}
	}
	if id := a.voterToDemote(v); id != "" {
		changes = append(changes, Change{Kind: ChangeDemote, Member: Member{ID: id}})
	}
	return changes
}

// recordJoin records a node's [MsgJoin], and returns its request. rand generates the token of a new request.
func (a *autopilot) recordJoin(now Instant, m Message, rand func(int64) int64) joinRequest {
	j, ok := a.joinRequests[m.From]
	if !ok || j.inc != m.Inc || j.addr != m.Addr {
		j = joinRequest{inc: m.Inc, addr: m.Addr, since: now, token: 1 + uint64(rand(1<<62))}
	}
	j.at = now
	j.confirmed = j.confirmed || m.Seq == j.token
	a.joinRequests = setBounded(a.joinRequests, m.From, j)
	return j
}

// expireJoins forgets the join requests that are no longer being repeated. A node repeats its request until it has
// joined.
func (a *autopilot) expireJoins(now Instant) {
	maps.DeleteFunc(a.joinRequests, func(_ NodeID, j joinRequest) bool { return now.SinceMin(j.at) > 10*a.timeout })
}

// joinChanges returns the next change for each node that is waiting to join or to update its address. If onlyMoves is
// set, it returns only address updates.
//
// Replacing a voter that has lost its disk takes three changes, because a single change must not affect two voters
// (R14, R26.10):
//
//  1. The member with the old data directory is demoted to a learner.
//  2. The node with the new data directory replaces it, still as a learner.
//  3. That node is promoted once it has caught up, like any other learner.
func (a *autopilot) joinChanges(v clusterView, onlyMoves bool) (changes []Change) {
	for _, id := range sortedKeys(a.joinRequests) {
		j := a.joinRequests[id]
		m, known := v.member(id)
		switch {
		case !j.confirmed:
		// The node has not echoed its token yet, so this could be an old, delayed request. See [joinRequest].
		case known && m.Inc == j.inc:
			changes = append(changes, Change{Kind: ChangeMove, Member: Member{ID: id, Inc: j.inc, Addr: j.addr}})
		case onlyMoves:
		// Only address updates are allowed, so skip the cases below, which add or demote a member.
		case known && m.sinceAck < 4*a.timeout:
		// The existing member with this id has acknowledged a heartbeat recently, so it is alive and must not be
		// replaced.
		case known && m.Voter:
			changes = append(changes, Change{Kind: ChangeDemote, Member: Member{ID: id, Inc: m.Inc}})
		default:
			changes = append(changes, Change{Kind: ChangeAdd, Member: Member{ID: id, Inc: j.inc, Addr: j.addr}})
		}
	}
	return changes
}

// isCaughtUp reports whether m is a learner that is responding to heartbeats, has stored the current member list, and
// has nearly all of this leader's data.
func (a *autopilot) isCaughtUp(m memberView) bool {
	return !m.Voter && m.responding && a.isCurrent(m.ack.cfgKey) && m.hasData
}

// recordCaughtUp records the time at which each learner caught up, and clears it if the learner falls behind again.
func (a *autopilot) recordCaughtUp(v clusterView) {
	for _, m := range v.others {
		if !a.isCaughtUp(m) {
			delete(a.caughtUp, m.ID)
		} else if _, ok := a.caughtUp[m.ID]; !ok {
			a.caughtUp = setBounded(a.caughtUp, m.ID, v.now)
		}
	}
}

// hasKeptUp reports whether a learner has stayed caught up for long enough to be promoted (R17).
//
// There is no delay if the application is stalled until it gets new voters: no new data is arriving for the learner to
// keep up with, so waiting would only prolong the stall.
func (a *autopilot) hasKeptUp(v clusterView, id NodeID) bool {
	since, ok := a.caughtUp[id]
	return ok && (v.awaitsVoters || v.now.SinceMin(since) >= caughtUpTimeouts*a.timeout)
}

// checkPromotion returns nil if the learner id may become a voter now. A new voter can increase the size of the
// majority. If it is too far behind to acknowledge new data, commits could stall (R17).
func (a *autopilot) checkPromotion(v clusterView, id NodeID) error {
	if m, _ := v.member(id); !a.isCaughtUp(m) {
		return ErrNotCaughtUp
	}
	if !a.hasKeptUp(v, id) {
		return fmt.Errorf("%w: %s caught up only a moment ago", ErrReconfiguring, id)
	}
	return nil
}

// shouldPromote reports whether m is a learner that is eligible for automatic promotion once it has caught up.
func (a *autopilot) shouldPromote(v clusterView, m memberView) bool {
	admission, _ := v.cfg.Admission(m.ID)
	// An admitted member ([AdmissionMember]) is promoted even if there are already [Membership.MaxVoters] voters.
	hasRoom := admission.State == AdmissionMember || len(v.cfg.Voters()) < v.MaxVoters
	// Do not undo a demotion that an operator or the node itself has requested (R16).
	keptOut := admission.State == AdmissionNoVote || m.ack.fitness == Leaving
	return !m.Voter && hasRoom && !keptOut
}

// promotionIsDue reports whether a learner has caught up and will be promoted automatically.
func (a *autopilot) promotionIsDue(v clusterView) bool {
	return slices.ContainsFunc(v.others, func(m memberView) bool { return a.isCaughtUp(m) && a.shouldPromote(v, m) })
}

// pendingVotes implements [Core.PendingVotes].
func (a *autopilot) pendingVotes(v clusterView) (ids []NodeID) {
	for _, m := range v.others {
		if m.responding && a.shouldPromote(v, m) {
			ids = append(ids, m.ID)
		}
	}
	if id := a.voterToDemote(v); id != "" {
		ids = append(ids, id)
	}
	return ids
}

// voterToDemote returns the voter that should be demoted next, or "" if there is none. Among the unresponsive voters,
// it chooses the one that has been silent the longest (R16).
//
// A voter for which [Hook.Outdated] is true counts as unresponsive immediately. It cannot acknowledge new data, so it
// reduces the cluster's fault tolerance just as a dead voter does.
//
// Gossip alone never causes a demotion, because it also declares overloaded nodes dead.
func (a *autopilot) voterToDemote(v clusterView) NodeID {
	voters := len(v.cfg.Voters())
	var silent []memberView
	for _, m := range v.others {
		if m.Voter && (m.outdated || a.isSilent(v, m)) {
			silent = append(silent, m)
		}
	}
	// Aim for an odd number of voters, and at least three. Going from five voters to four gains nothing, because a
	// majority is still three, and the demoted node could no longer help by coming back. The same applies to going from
	// three voters to two. With an odd number of voters, two must therefore be unresponsive before the first is
	// demoted.
	need := 1
	if voters%2 == 1 {
		need = 2
	}
	if voters < 4 || len(silent) < need {
		return ""
	}
	// On a tie, MaxFunc returns the first voter, which has the smallest id.
	return slices.MaxFunc(silent, func(x, y memberView) int { return cmp.Compare(x.sinceAck, y.sinceAck) }).ID
}

// isSilent reports whether neither this leader nor any other responding voter has heard from the voter m for
// [Membership.DemoteAfter]. The leader's own view is not enough, because only the link between the leader and that
// voter may be down (R16).
func (a *autopilot) isSilent(v clusterView, m memberView) bool {
	if v.DemoteAfter <= 0 || m.sinceAck < v.DemoteAfter {
		return false
	}
	// The voter has stopped acknowledging heartbeats. Check that it has not sent any other messages either, to this
	// leader or to other voters. A voter that does not track reachability is assumed to reach it, so that nobody is
	// demoted in case of doubt.
	reaches := func(o memberView) bool {
		return o.Voter && o.ID != m.ID && o.responding &&
			(!o.ack.reachableKnown || slices.Contains(o.ack.reachable, m.ID))
	}
	return m.unheard && !slices.ContainsFunc(v.others, reaches)
}
