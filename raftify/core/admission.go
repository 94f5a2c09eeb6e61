package core

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// ErrTooManyAdmissions is returned by Reconfigure when the configuration has no room for another admission.
var ErrTooManyAdmissions = errors.New("too many admissions")

const (
	// MaxAdmissions is the largest number of admissions in a configuration.
	MaxAdmissions = 64
	// MaxAdmissionInfoBytes is the largest length of Admission.Info.
	MaxAdmissionInfoBytes = 512
)

// Admission is an operator's decision about an id. It is part of the configuration, so it is as durable as the
// members are and survives a change of the leader. It gives no vote and counts in no majority.
type Admission struct {
	ID    NodeID
	State AdmissionState
	// Info belongs to the application, for example the node's public key.
	Info string
}

// AdmissionState is the decision. Zero is invalid.
type AdmissionState uint8

// The states of an admission.
const (
	// AdmissionInvited lets a node join, also after a removal. The state becomes AdmissionMember when the node has
	// joined.
	AdmissionInvited AdmissionState = iota + 1
	// AdmissionMember is an initial member, or a node that has joined by invitation. It is promoted although there are
	// MaxVoters, and may join again with an empty directory.
	AdmissionMember
	// AdmissionNoVote is a node whose vote an operator has taken away. It is not promoted automatically.
	AdmissionNoVote
	// AdmissionRemoved is a node that was removed. It may join only after another invitation.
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

// Admission returns the admission of an id.
func (c Configuration) Admission(id NodeID) (Admission, bool) {
	for _, p := range c.Admissions {
		if p.ID == id {
			return p, true
		}
	}
	return Admission{}, false
}

// initialAdmissions returns the admissions of version 1. The peers beyond its members are invited.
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

// withAdmission returns a copy of the list in which p replaces the admission of p.ID. If p has no state, the copy has
// no admission for that id.
func withAdmission(admissions []Admission, p Admission) []Admission {
	out := slices.DeleteFunc(slices.Clone(admissions), func(o Admission) bool { return o.ID == p.ID })
	if p.State != 0 {
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Admission) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// memberAdmission returns the admission of a node that has become a member or a voter.
func memberAdmission(p Admission) Admission {
	if p.State == AdmissionInvited || p.State == AdmissionNoVote {
		p.State = AdmissionMember
	}
	if p.State == AdmissionMember && p.Info == "" {
		return Admission{ID: p.ID} // the peer list admits it anyway
	}
	return p
}

// nextAdmissions returns the admissions after a change. nextMembers has already accepted the change.
func (c *Core) nextAdmissions(ch Change) ([]Admission, error) {
	id := ch.Member.ID
	_, member := c.hs.Cfg.Member(id)
	old, _ := c.hs.Cfg.Admission(id)
	next := Admission{ID: id, State: old.State, Info: old.Info}
	switch ch.Kind {
	case ChangeAdd:
		// An operator's decision to take the vote away is about the id. A new disk does not cancel it (R16).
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
	admissions := withAdmission(c.hs.Cfg.Admissions, next)
	if len(admissions) > MaxAdmissions {
		// Room is made by forgetting removed nodes that the peer list does not admit. They need an invitation anyway.
		admissions = slices.DeleteFunc(admissions, func(p Admission) bool {
			return p.State == AdmissionRemoved && !c.mem.configured[p.ID]
		})
	}
	if len(admissions) > MaxAdmissions {
		return nil, fmt.Errorf("%w: got %d, the limit is %d", ErrTooManyAdmissions, len(admissions), MaxAdmissions)
	}
	return admissions, nil
}

// joinRejectReason returns why the sender of a Join must not join, or "" if it may. Only an operator lets a node in, by
// an invitation or by the peer list (R26.9).
func (c *Core) joinRejectReason(m Message) string {
	admission, _ := c.hs.Cfg.Admission(m.From)
	present, member := c.hs.Cfg.Member(m.From)
	switch {
	case admission.State == AdmissionRemoved:
		return "the node was removed and must be added again by an operator"
	case !member && len(c.hs.Cfg.Members) >= MaxMembers:
		return fmt.Sprintf("the cluster already has the maximum of %d members: remove a member first",
			len(c.hs.Cfg.Members))
	case admission.State == 0 && !c.mem.configured[m.From]:
		return "the node is not a configured peer and was not added by an operator"
	case !member || !present.Voter:
		// The sender displaces no voter. It may join even if it has been a member before, because the configuration
		// that added it may have been lost with its leader (R26.10).
	case m.ClusterID != (ClusterID{}) && admission.State != AdmissionInvited:
		// The sender has a cluster id, so its directory has been a member, but another incarnation votes under its id
		// now. An old directory must not displace its successor (R26.10).
		return fmt.Sprintf(
			"the node's data directory (incarnation %v) was replaced: restart the node with an empty data directory",
			m.Inc)
	}
	return ""
}
