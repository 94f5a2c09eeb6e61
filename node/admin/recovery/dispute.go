package recovery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Dispute records whether the cluster of this node may sign although it has met another one (PROTOCOL F4). The other
// cluster has a record of its own. It can halt this cluster, and nothing more: [State.keep] ends every halt.
type Dispute struct {
	// With is the other cluster.
	With block.Hash `json:"with"`
	// Serial is that of the newest grant of the root keys that the node had followed when it stored the dispute. A node
	// that has followed a later one ignores the dispute: it may come from a revoked key.
	Serial uint64 `json:"serial,omitempty"`
	// Round is 0 until an operator decides. It grows whenever both clusters are kept.
	Round uint64 `json:"round"`
	// Kept is set if this cluster may sign. Otherwise it is halted.
	Kept bool `json:"kept,omitempty"`
}

// The holder of a processor key can invent clusters and rounds. These bounds keep the list short, and the rounds from
// being used up.
const (
	maxDisputes  = 64
	maxRoundStep = 1 << 20
)

// newer orders two disputes with one cluster. Within a round, a decision is newer than a halt.
func (d Dispute) newer(o Dispute) bool {
	if d.Round == o.Round && d.Kept != o.Kept {
		return d.Kept
	}
	return cmp.Or(cmp.Compare(d.Round, o.Round), cmp.Compare(d.Serial, o.Serial)) > 0
}

// String returns the reason for a halt. The operator must check the other cluster first: an attacker may be running it.
func (d Dispute) String() string {
	return fmt.Sprintf("all requests are refused because of a possible split brain: cluster %v also runs this chain, "+
		"after a recovery or with a stolen key; compare the clusters with `recover show`; if your own `recover "+
		"start` invited this node, stop it, run `reinit`, and start it; if the right cluster works without this "+
		"node, retire it; otherwise run `recover keep` on a node of the right cluster (RECOVERY.md); keep this data "+
		"directory: it may be the last copy",
		core.ClusterID(d.With))
}

// dispute returns the dispute with a cluster, and its index. Without one they are zero and -1.
func (s *State) dispute(with block.Hash) (Dispute, int) {
	i := slices.IndexFunc(s.Disputes, func(d Dispute) bool { return d.With == with })
	if i < 0 {
		return Dispute{}, i
	}
	return s.Disputes[i], i
}

// merge stores a dispute if it is newer than the stored one, and reports whether it is.
func (s *State) merge(d Dispute) bool {
	have, i := s.dispute(d.With)
	switch {
	case i < 0:
		s.Disputes = append(slices.Clone(s.Disputes), d)
	case d.newer(have):
		s.Disputes = slices.Clone(s.Disputes)
		s.Disputes[i] = d
	default:
		return false
	}
	return true
}

// finding is what a node has found out about another cluster.
type finding struct {
	outranks bool // it has a later grant of the root keys
	rival    bool // a majority of its voters answers, and some node holds a block that this chain lacks
	ended    bool // a majority of its voters has halted, and no node holds such a block
}

// learn applies the status of another node to the state of a node of the cluster own, and reports whether the state has
// changed. serial is that of the node's key ring.
func (s *State) learn(own block.Hash, serial uint64, from *NodeStatus, f finding) (changed bool) {
	if from.Cluster != own {
		d, found := s.judge(own, from, f)
		d.Serial = serial
		_, i := s.dispute(d.With)
		full := i < 0 && len(s.Disputes) >= maxDisputes && s.idle() != "" // a further halt changes nothing
		return found && !full && s.merge(d)
	}
	if s.Formation == nil && from.Formation != nil && from.Formation.clusterID() == own {
		s.Formation = from.Formation
		changed = true
	}
	for _, d := range from.Disputes {
		if d.Serial >= serial {
			d.Serial = serial
			changed = s.merge(d) || changed
		}
	}
	return changed
}

// judge returns the dispute that follows from the status of a node of another cluster, if one does.
func (s *State) judge(own block.Hash, from *NodeStatus, f finding) (_ Dispute, found bool) {
	ours, _ := s.dispute(from.Cluster)
	theirs, _ := from.dispute(own)
	d := Dispute{With: from.Cluster, Round: min(theirs.Round, ours.Round+maxRoundStep)}
	led := from.Leader != ""
	switch {
	case ours.Kept && (theirs.Kept && theirs.Round == ours.Round || f.outranks && led):
		d.Round = ours.Round + 1 // a cluster that outranks this one ignores it, so it counts as kept
	case theirs.Round > 0 || FormedIn(from.Cluster) >= FormedIn(own) || led || f.rival:
	case f.ended:
		d.Kept = true
	default:
		return d, false // a minority of an earlier cluster
	}
	return d, true
}

// keep decides all disputes for this cluster, and reports whether there is one.
func (s *State) keep(serial uint64) bool {
	for _, d := range s.Disputes {
		s.merge(Dispute{With: d.With, Serial: max(d.Serial, serial), Round: max(d.Round, 1), Kept: true})
	}
	return len(s.Disputes) > 0
}
