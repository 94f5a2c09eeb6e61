package core

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// ErrTooManyAdmissions is returned by [Core.Reconfigure] when a change would exceed [MaxAdmissions] or
// [MaxAdmissionInfoBytes].
var ErrTooManyAdmissions = errors.New("too many admissions")

const (
	// MaxAdmissions is the largest number of admissions in a configuration.
	MaxAdmissions = 64
	// MaxAdmissionInfoBytes is the maximum length of [Admission.Info].
	MaxAdmissionInfoBytes = 512
)

// Admission records an operator's decision about whether a node may join the cluster and become a voter. It is stored
// in the configuration, so it survives restarts and leader changes. An admission alone does not make the node a member.
type Admission struct {
	ID    NodeID
	State AdmissionState
	// Info is application-defined data about the node, such as its public key.
	Info string
}

// AdmissionState is the decision that an [Admission] records. Zero is invalid.
type AdmissionState uint8

// The states of an admission.
const (
	// AdmissionInvited allows a node to join, even if it was removed earlier. The invitation is used up when the node
	// joins; see [memberAdmission].
	AdmissionInvited AdmissionState = iota + 1
	// AdmissionMember marks an initial member, or a node that has joined by invitation. Such a node is promoted
	// regardless of [Membership.MaxVoters], and may rejoin with an empty data directory. Only admissions that have an
	// [Admission.Info] enter this state on joining; see [memberAdmission].
	AdmissionMember
	// AdmissionNoVote marks a node that an operator has demoted. It is not promoted automatically.
	AdmissionNoVote
	// AdmissionRemoved marks a node that an operator has removed. It needs a new invitation to join again.
	AdmissionRemoved
)

// String returns the name for logs.
func (s AdmissionState) String() string {
	switch s {
	case AdmissionInvited:
		return "invited"
	case AdmissionMember:
		return "member"
	case AdmissionNoVote:
		return "no_vote"
	case AdmissionRemoved:
		return "removed"
	}
	return fmt.Sprintf("AdmissionState(%d)", uint8(s))
}

// Admission returns the admission for the given id, and whether it exists.
func (c Configuration) Admission(id NodeID) (Admission, bool) {
	for _, p := range c.Admissions {
		if p.ID == id {
			return p, true
		}
	}
	return Admission{}, false
}

// initialAdmissions returns the admissions for a new cluster's first configuration, one for each entry in
// [Options.PeerInfo]. Peers that are not among the initial members are invited, so that they can join later.
func (c *Core) initialAdmissions(members []NodeID) (admissions []Admission) {
	for _, id := range sortedKeys(c.opt.PeerInfo) {
		p := Admission{ID: id, State: AdmissionInvited, Info: c.opt.PeerInfo[id]}
		if slices.Contains(members, id) {
			p.State = AdmissionMember
		}
		admissions = append(admissions, p)
	}
	return admissions
}

// withAdmission returns a sorted copy of admissions in which p replaces any existing entry for the same id. If p has
// the zero state, the entry is deleted instead.
func withAdmission(admissions []Admission, p Admission) []Admission {
	out := slices.DeleteFunc(slices.Clone(admissions), func(o Admission) bool { return o.ID == p.ID })
	if p.State != 0 {
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Admission) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// memberAdmission returns the admission that replaces p when its node joins or is promoted. An invitation, or an
// operator's earlier demotion, turns into [AdmissionMember]. If there is no [Admission.Info] to keep, the result has
// the zero state instead, which deletes the admission.
func memberAdmission(p Admission) Admission {
	if p.State == AdmissionInvited || p.State == AdmissionNoVote {
		p.State = AdmissionMember
	}
	if p.State == AdmissionMember && p.Info == "" {
		// Without an admission, the peer list decides whether the node may join again.
		return Admission{ID: p.ID}
	}
	return p
}

// nextAdmissions returns the admissions that would result from a change. [Configuration.nextMembers] must already have
// validated the change. configured contains the ids that may join without an admission.
func (c Configuration) nextAdmissions(ch Change, configured map[NodeID]bool) ([]Admission, error) {
	id := ch.Member.ID
	_, member := c.Member(id)
	old, _ := c.Admission(id)
	next := Admission{ID: id, State: old.State, Info: old.Info}
	switch ch.Kind {
	case ChangeAdd:
		// A node that an operator has demoted stays demoted, even if it rejoins with a new data directory (R16).
		if next.State != AdmissionNoVote {
			next = memberAdmission(next)
		}
	case ChangePromote:
		next = memberAdmission(next)
	case ChangeDemote, ChangeMove:
	case ChangeLeave:
		next.State = AdmissionNoVote
	case ChangeRemove:
		next = Admission{ID: id, State: AdmissionRemoved}
	case ChangeInvite:
		next.State = AdmissionInvited
		if ch.Info != "" {
			next.Info = ch.Info
		}
		if len(next.Info) > MaxAdmissionInfoBytes {
			return nil, fmt.Errorf("%w: admission info has %d bytes, the limit is %d",
				ErrTooManyAdmissions, len(next.Info), MaxAdmissionInfoBytes)
		}
		if member {
			next = memberAdmission(next)
		}
		stillNone := next.State == 0 && old.State == 0
		if next == old || stillNone {
			return nil, ErrNoChange
		}
	}
	admissions := withAdmission(c.Admissions, next)
	if len(admissions) > MaxAdmissions {
		// Make room by dropping [AdmissionRemoved] entries that are not needed. Such an entry matters only if
		// [Options.Peers] would otherwise let the node join, since any other node needs an invitation anyway.
		admissions = slices.DeleteFunc(admissions, func(p Admission) bool {
			return p.State == AdmissionRemoved && !configured[p.ID]
		})
	}
	if len(admissions) > MaxAdmissions {
		return nil, fmt.Errorf("%w: got %d, the limit is %d", ErrTooManyAdmissions, len(admissions), MaxAdmissions)
	}
	return admissions, nil
}

// joinRejectReason returns the reason why the sender of a [MsgJoin] may not join, or "" if it may. A node needs an
// operator's authorization, in the form of an [Admission] or an entry in the peer list (R26.9).
func (c Configuration) joinRejectReason(m Message, configured map[NodeID]bool) string {
	admission, _ := c.Admission(m.From)
	present, member := c.Member(m.From)
	switch {
	case admission.State == AdmissionRemoved:
		return "the node was removed and must be added again by an operator"
	case !member && len(c.Members) >= MaxMembers:
		return fmt.Sprintf("the cluster already has the maximum of %d members: remove a member first",
			len(c.Members))
	case admission.State == 0 && !configured[m.From]:
		return "the node is not a configured peer and was not added by an operator"
	case !member || !present.Voter:
		// No voter has the sender's id, so accepting it does not displace a voter. Accept it even if it has joined
		// before: the leader that added it may have failed before a majority stored that change (R26.10).
	case m.ClusterID != (ClusterID{}) && admission.State != AdmissionInvited:
		// The sender has a cluster id, so its data directory belonged to a member in the past. A different directory
		// now votes under the same node id, and the old directory must not displace its replacement (R26.10).
		return fmt.Sprintf(
			"the node's data directory (incarnation %v) was replaced: restart the node with an empty data directory",
			m.Inc)
	}
	return ""
}
