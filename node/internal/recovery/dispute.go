package recovery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Dispute records that this node's cluster has detected another cluster running the same chain, and whether our
// cluster may keep signing regardless (internals/recovery.md F4). The other cluster keeps its own record. The most that
// it can do to our cluster is halt it, and an operator can always end the halt with [State.resolveDisputes].
type Dispute struct {
	// With is the ID of the other cluster.
	With block.Hash `json:"with"`
	// Serial is the serial number of the latest root-key grant that the node had accepted when it stored the dispute.
	// A node that has accepted a later grant ignores the dispute, because a revoked key may have caused it.
	Serial uint64 `json:"serial,omitempty"`
	// Round is 0 until an operator runs `recover keep`. It increases whenever both clusters have been kept, which
	// halts them again.
	Round uint64 `json:"round"`
	// Kept is true if this cluster may sign despite the dispute, and false if it is halted.
	Kept bool `json:"kept,omitempty"`
}

// An attacker with a processor key can invent clusters and round numbers. These limits keep the list of disputes
// short, and prevent the round counter from being exhausted.
const (
	maxDisputes  = 64
	maxRoundStep = 1 << 20
)

// supersedes reports whether d supersedes o, where both are disputes with the same cluster. Within a round, a decision
// to keep our cluster supersedes a halt.
func (d Dispute) supersedes(o Dispute) bool {
	if d.Round == o.Round && d.Kept != o.Kept {
		return d.Kept
	}
	return cmp.Or(cmp.Compare(d.Round, o.Round), cmp.Compare(d.Serial, o.Serial)) > 0
}

// String returns the reason for a halt. The operator must check the other cluster first: an attacker may be running it.
func (d Dispute) String() string {
	return fmt.Sprintf("possible split brain: cluster %v also runs this chain, so all requests are refused; keep "+
		"this data directory, and run `recover show` (see operating/split-brain.md)",
		core.ClusterID(d.With))
}

// findDispute returns the dispute with the given cluster and its index in s.Disputes, or the zero value and -1 if there
// is none.
func (s *State) findDispute(with block.Hash) (Dispute, int) {
	i := slices.IndexFunc(s.Disputes, func(d Dispute) bool { return d.With == with })
	if i < 0 {
		return Dispute{}, i
	}
	return s.Disputes[i], i
}

// mergeDispute stores d unless it is superseded by or equal to the stored dispute with the same cluster. It reports
// whether the state changed.
func (s *State) mergeDispute(d Dispute) bool {
	have, i := s.findDispute(d.With)
	switch {
	case i < 0:
		s.Disputes = append(slices.Clone(s.Disputes), d)
	case d.supersedes(have):
		s.Disputes = slices.Clone(s.Disputes)
		s.Disputes[i] = d
	default:
		return false
	}
	return true
}

// classification summarizes what a node has observed about another cluster of the same chain.
type classification struct {
	outranks bool // the other cluster holds a later root-key grant
	rival    bool // a majority of its voters responds, and one of its nodes holds a block that we lack
	ended    bool // a majority of its voters has halted, and none of its nodes holds a block that we lack
}

// update updates s from another node's status, and reports whether s changed. own is the ID of our cluster, and serial
// is the serial number of the latest root-key grant in our key ring.
func (s *State) update(own block.Hash, serial uint64, from *NodeStatus, f classification) (changed bool) {
	if from.Cluster != own {
		d, found := s.detectDispute(own, from, f)
		d.Serial = serial
		_, i := s.findDispute(d.With)
		// already halted, so one more dispute would change nothing
		full := i < 0 && len(s.Disputes) >= maxDisputes && s.haltReason() != ""
		return found && !full && s.mergeDispute(d)
	}
	if s.Formation == nil && from.Formation != nil && from.Formation.clusterID() == own {
		s.Formation = from.Formation
		changed = true
	}
	for _, d := range from.Disputes {
		if d.Serial >= serial {
			d.Serial = serial
			changed = s.mergeDispute(d) || changed
		}
	}
	return changed
}

// detectDispute decides whether the status of a node from another cluster causes a dispute, and returns that dispute if
// so.
func (s *State) detectDispute(own block.Hash, from *NodeStatus, f classification) (_ Dispute, found bool) {
	ours, _ := s.findDispute(from.Cluster)
	theirs, _ := from.findDispute(own)
	d := Dispute{With: from.Cluster, Round: min(theirs.Round, ours.Round+maxRoundStep)}
	led := from.Leader != ""
	switch {
	case ours.Kept && (theirs.Kept && theirs.Round == ours.Round || f.outranks && led):
		d.Round = ours.Round + 1 // a cluster with a later root-key grant ignores ours, so treat it as kept
	case theirs.Round > 0 || FoundedTerm(from.Cluster) >= FoundedTerm(own) || led || f.rival:
	case f.ended:
		d.Kept = true
	default:
		return d, false // only a minority of an earlier cluster, which cannot commit
	}
	return d, true
}

// resolveDisputes resolves all disputes in favor of this node's cluster, and reports whether there were any.
func (s *State) resolveDisputes(serial uint64) bool {
	for _, d := range s.Disputes {
		s.mergeDispute(Dispute{With: d.With, Serial: max(d.Serial, serial), Round: max(d.Round, 1), Kept: true})
	}
	return len(s.Disputes) > 0
}
