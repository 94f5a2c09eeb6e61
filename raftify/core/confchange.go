package core

import (
	"fmt"
	"slices"
)

// ChangeKind is the type of a [Change]. Zero is invalid.
type ChangeKind uint8

// The kinds of membership changes. Each adds or removes at most one voter.
const (
	// ChangeAdd adds [Change.Member] as a learner. If a learner with the same id but a different data directory exists,
	// it is replaced.
	ChangeAdd     ChangeKind = iota + 1
	ChangePromote            // makes a learner a voter
	ChangeDemote             // makes a voter a learner, which may later be promoted automatically
	ChangeRemove             // removes a member or withdraws an invitation; the node cannot join until invited again
	ChangeInvite             // allows a node to join, even if it was removed earlier; see [AdmissionInvited]
	ChangeLeave              // makes a member a learner that is not promoted automatically (R16)
	ChangeMove               // updates a member's address
)

// String returns the name for logs.
func (k ChangeKind) String() string {
	switch k {
	case ChangeAdd:
		return "add"
	case ChangePromote:
		return "promote"
	case ChangeDemote:
		return "demote"
	case ChangeRemove:
		return "remove"
	case ChangeInvite:
		return "invite"
	case ChangeLeave:
		return "leave"
	case ChangeMove:
		return "move"
	}
	return fmt.Sprintf("ChangeKind(%d)", uint8(k))
}

// Change describes a single membership change, for [Core.Reconfigure].
type Change struct {
	Kind ChangeKind
	// Member identifies the affected node. [Member.ID] is always required, and [Member.Voter] is ignored.
	//
	// [Member.Addr] is required for [ChangeAdd] and [ChangeMove].
	//
	// [Member.Inc] is required for [ChangeAdd]. [ChangeInvite] ignores it. For the other changes to an existing member,
	// it is an optional safeguard: if it is set, the change fails unless the member still has that data directory.
	Member Member
	// Info is application data to store with an invitation ([ChangeInvite]), such as the invited node's public key. If
	// it is empty, the stored value is kept.
	Info string
}

// nextMembers returns the members that would result if leader made a change, or an error if the change is not allowed.
func (c Configuration) nextMembers(leader NodeID, ch Change) ([]Member, error) {
	ms := slices.Clone(c.Members)
	i := slices.IndexFunc(ms, func(m Member) bool { return m.ID == ch.Member.ID })
	// The leader counts itself towards every majority, so it must remain a voter. The only change that it can make to
	// itself is a new address (R14).
	if ch.Member.ID == leader && ch.Kind != ChangeMove {
		plainInvitation := ch.Kind == ChangeInvite && ch.Info == ""
		if ch.Kind == ChangePromote || plainInvitation {
			return nil, ErrNoChange // the leader is a voter already
		}
		return nil, ErrSelf
	}
	if ch.Kind == ChangeAdd {
		return addLearner(ms, i, ch.Member)
	}
	if ch.Kind == ChangeInvite {
		return ms, nil // only the admissions change
	}
	// Removing a node that is not a member changes only its [Admission], the record of whether it may join. This
	// withdraws an unused invitation, or erases the [Admission.Info] of a node that was removed earlier.
	admission, _ := c.Admission(ch.Member.ID)
	if ch.Kind == ChangeRemove && i < 0 && admission.State != 0 {
		if admission.State == AdmissionRemoved && admission.Info == "" {
			return nil, ErrNoChange
		}
		return ms, nil
	}

	// The remaining kinds of change require an existing member. If the change names a data directory ([Member.Inc]), it
	// must match, so that a request meant for a node's old directory does not affect its replacement.
	if i < 0 || (ch.Member.Inc != (Inc{}) && ms[i].Inc != ch.Member.Inc) {
		return nil, fmt.Errorf("%w: %s", ErrNotMember, ch.Member.ID)
	}
	switch ch.Kind {
	case ChangePromote:
		if ms[i].Voter {
			return nil, ErrNoChange
		}
		ms[i].Voter = true
	case ChangeDemote:
		if !ms[i].Voter {
			return nil, ErrNoChange
		}
		ms[i].Voter = false
	case ChangeLeave:
		if !ms[i].Voter && admission.State == AdmissionNoVote {
			return nil, ErrNoChange
		}
		ms[i].Voter = false
	case ChangeRemove:
		ms = slices.Delete(ms, i, i+1)
	case ChangeMove:
		if ch.Member.Addr == "" || ms[i].Addr == ch.Member.Addr {
			return nil, ErrNoChange
		}
		ms[i].Addr = ch.Member.Addr
	default:
		return nil, fmt.Errorf("%w: %v", ErrNoChange, ch.Kind)
	}
	return ms, nil
}

// addLearner adds m to the members ms as a learner. i is the index of the existing member with the same id, or negative
// if there is none.
func addLearner(ms []Member, i int, m Member) ([]Member, error) {
	m.Voter = false
	if m.ID == "" || m.Inc == (Inc{}) || m.Addr == "" {
		return nil, fmt.Errorf("%w: a new member requires an id, an incarnation and an address", ErrNotMember)
	}
	if i < 0 {
		if len(ms) >= MaxMembers {
			return nil, fmt.Errorf("%w: the cluster already has %d members", ErrTooManyMembers, len(ms))
		}
		return append(ms, m), nil
	}
	if ms[i].Inc == m.Inc {
		return nil, ErrNoChange
	}
	// A node with a new data directory may replace the member with the same id only if that member is a learner.
	// Replacing a voter takes separate changes, starting with its demotion (R26.10).
	if ms[i].Voter {
		return nil, ErrStillVoter
	}
	ms[i] = m
	return ms, nil
}

// voterDifference counts the voters that are in only one of the two configurations. Members with the same id but
// different data directories count as different voters.
func voterDifference(a, b Configuration) int {
	n := 0
	count := func(x, y Configuration) {
		for _, m := range x.Members {
			o, ok := y.Member(m.ID)
			votesInBoth := ok && o.Voter && o.Inc == m.Inc
			if m.Voter && !votesInBoth {
				n++
			}
		}
	}
	count(a, b)
	count(b, a)
	return n
}
