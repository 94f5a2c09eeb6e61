package recovery

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// State is what a data directory stores about recoveries. Its values are replaced, never modified.
type State struct {
	// Intent is set while [Start] changes the chain, and after an interruption.
	Intent *Intent `json:"order,omitempty"`
	// Formation is set if a recovery has formed the cluster of this directory.
	Formation *Formation `json:"founding,omitempty"`
	// Disputes has one entry for each other cluster of the chain that this cluster has met.
	Disputes []Dispute `json:"disputes,omitempty"`
}

func decodeState(raw []byte) (s State, err error) {
	if raw == nil {
		return s, nil
	}
	if err := json.Unmarshal(raw, &s); err != nil {
		return s, fmt.Errorf("stored state of the recovery: %w", err)
	}
	return s, nil
}

func (s *State) encode() []byte {
	raw, _ := json.Marshal(s) // cannot fail for these types
	return raw
}

// Intent marks a directory that [Start] has begun to change. It no longer has what its node has promised to the old
// cluster, so no node runs on it. It keeps what a repeated Start could not find out again.
type Intent struct {
	// Position ranks the directory's chain for as long as the chain ends with Position.Tip.
	Position Position `json:"position"`
	// Addresses are those of the old cluster, also those of an [Origin].
	Addresses []string `json:"addresses,omitempty"`
}

// Node is a processor with its addresses, each host:port, and its node key.
type Node struct {
	ID         string          `json:"id"`
	PeerAddr   string          `json:"peer_addr,omitempty"`
	GossipAddr string          `json:"gossip_addr,omitempty"`
	Key        chain.PublicKey `json:"key,omitzero"`
}

// Formation describes how a recovery has formed a cluster.
type Formation struct {
	Cluster block.Hash `json:"cluster"`
	// First is the node on which the recovery ran. It is the only voter until others have joined.
	First Node `json:"first_member"`
	// Nonce is random. It determines the incarnation of First, and makes the id of the cluster unique.
	Nonce block.Hash `json:"nonce"`
	// Invited are the nodes of the old cluster that may join without `member add`.
	Invited []Node `json:"invited,omitempty"`
	// Removed are all other nodes of the old cluster, with their last keys. A node that `member remove` had removed
	// before has no key.
	Removed []Node `json:"removed,omitempty"`
	// Term is above all terms that First and Invited know, and at least the median of their clocks in Unix seconds. So
	// it is also above the terms that only lost machines knew, and a later recovery has a greater one.
	Term core.Term `json:"term"`
	// Final is the newest final block of First.
	Final Ref `json:"final"`
	// Tip is the end of its chain.
	Tip Ref `json:"tip"`
	// LostFrom is the lowest height at which an acknowledged block may be lost.
	LostFrom block.Height `json:"possibly_lost_from"`
	// Unrestorable are the prefixes of the backup store that had blocks above Tip, but no state that covers them.
	Unrestorable []SavedState `json:"unrestorable,omitempty"`
	// Addresses are the peer addresses that First and Invited knew. The new cluster watches them.
	Addresses []string `json:"addresses"`
}

// The id of a recovered cluster ends with recoveredMark and the term of its formation. So each member can order two
// clusters by their ids alone.
const recoveredMark = "recovery"

// clusterID returns the id of the cluster, which depends on all other fields.
func (f *Formation) clusterID() block.Hash {
	others := *f
	others.Cluster = block.Hash{}
	id := sha256.Sum256((&State{Formation: &others}).encode())
	copy(id[16:], recoveredMark)
	binary.BigEndian.PutUint64(id[24:], uint64(f.Term))
	return id
}

// FormedIn returns the term in which a recovery has formed a cluster, 0 for the first cluster of a chain.
func FormedIn(cluster block.Hash) core.Term {
	if string(cluster[16:24]) != recoveredMark {
		return 0
	}
	return core.Term(binary.BigEndian.Uint64(cluster[24:]))
}

// lost reports whether a chain has final blocks of the history that the formation has ended. f may be nil.
func (f *Formation) lost(s *NodeStatus) bool {
	return f != nil && s.Final.Height > f.Tip.Height && s.Position.Synced <= f.Term
}

// hardState returns the first hard state of the first member. The admissions carry keys and addresses, and no config
// file adds to them (PROTOCOL K9).
func (f *Formation) hardState() core.HardState {
	var admissions []core.Admission
	admit := func(state core.AdmissionState, nodes ...Node) {
		for _, n := range nodes[:min(len(nodes), core.MaxAdmissions-len(admissions))] {
			a := core.Admission{ID: core.NodeID(n.ID), State: state}
			if n.Key != (chain.PublicKey{}) {
				a.Info = peerapi.Admission{Key: n.Key[:], PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr}.Encode()
			}
			admissions = append(admissions, a)
		}
	}
	admit(core.AdmissionMember, f.First)
	admit(core.AdmissionInvited, f.Invited...)
	admit(core.AdmissionRemoved, f.Removed...)
	self := core.Member{ID: core.NodeID(f.First.ID), Inc: core.Inc(f.Nonce[:]), Addr: f.First.GossipAddr, Voter: true}
	return core.HardState{
		ClusterID: core.ClusterID(f.Cluster), ID: self.ID, Inc: self.Inc, Boot: 1, Term: f.Term,
		Vote: core.Vote{Kind: core.VoteClosed},
		Cfg:  core.NewConfig(core.ConfigVersion{CTerm: f.Term, Ver: 1}, []core.Member{self}, admissions...),
	}
}

// String returns the report of the formation, in several lines.
func (f *Formation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Cluster %v was formed by %s.\n", core.ClusterID(f.Cluster), f.First.ID)
	for _, n := range f.Invited {
		fmt.Fprintf(&b, "Invited: %s at %s, with the node key %.16s.\n", n.ID, n.PeerAddr, block.Key(n.Key))
	}
	for _, n := range f.Removed {
		fmt.Fprintf(&b, "Removed: %s.\n", n.ID)
	}
	if f.Final.Height > 0 {
		fmt.Fprintf(&b, "Kept: the final blocks up to %d (%v).\n", f.Final.Height, f.Final.Hash)
	}
	if f.Tip.Height > f.Final.Height {
		fmt.Fprintf(&b, "Kept: blocks %d to %d, which are on a disk and not known to be final.\n", f.Final.Height+1,
			f.Tip.Height)
	}
	fmt.Fprintf(&b, "Possibly lost: blocks from height %d on.\n", f.LostFrom)
	for _, s := range f.Unrestorable {
		b.WriteString(s.UnrestorableText())
	}
	return b.String() + "Possibly lost: revocations of node keys that only the lost disks had.\n"
}

// idle returns why no node may run on the directory, or "".
func (s *State) idle() string {
	if s.Intent != nil {
		return "`recover start` has not succeeded: run it again"
	}
	for _, d := range s.Disputes {
		if !d.Kept {
			return d.String()
		}
	}
	return ""
}
