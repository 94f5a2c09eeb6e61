package recovery

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// State is what a data directory stores about recoveries. Its values are replaced, never modified.
type State struct {
	// Intent is set from [Start] until the new cluster is formed.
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

// Intent is the operator's decision to form a new cluster with this directory.
type Intent struct {
	// Nodes are the ids of all initial members, sorted.
	Nodes []string `json:"nodes"`
	// Nonce is random. It determines the directory's incarnation in the new cluster.
	Nonce block.Hash `json:"nonce"`
	// Position ranks the directory's chain for as long as the chain ends with Position.Tip.
	Position Position `json:"position"`
	// Complete is false until Start has read all sources.
	Complete bool `json:"complete"`
	// Keys are the node keys that the operator has named, by id.
	Keys map[string]block.Key `json:"keys,omitempty"`
	// Known has the node keys of the old cluster, as far as this node and its sources have stored them.
	Known cluster.StoredPeers `json:"known"`
	// Addresses are those of an [Origin].
	Addresses []string `json:"addresses,omitempty"`
}

// Node is a processor with its addresses, each host:port, and its node key.
type Node struct {
	ID         string          `json:"id"`
	PeerAddr   string          `json:"peer_addr,omitempty"`
	GossipAddr string          `json:"gossip_addr,omitempty"`
	Key        chain.PublicKey `json:"key,omitzero"`
}

// InitialMember is a node of a [Formation], with the nonce of its intent.
type InitialMember struct {
	Node
	Nonce block.Hash `json:"nonce"`
}

// Formation describes how a recovery has formed a cluster. The initial member with the smallest id makes it.
type Formation struct {
	Cluster        block.Hash      `json:"cluster"`
	InitialMembers []InitialMember `json:"founders"`
	// Term is above all terms that the initial members know, and at least the median of their clocks in Unix seconds.
	// So it is also above the terms that only lost machines knew, and a later recovery has a greater one.
	Term core.Term `json:"term"`
	// Final is the newest final block that was left. Acknowledged blocks above it may be lost.
	Final Ref `json:"final"`
	// Tip is the end of the chain that all initial members have.
	Tip Ref `json:"tip"`
	// Removed are the other nodes of the old cluster, with their last keys. After `member remove` there is none.
	Removed []Node `json:"removed,omitempty"`
	// Addresses are the peer addresses that any initial member knew. The new cluster watches them.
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

// hardState returns the first hard state of an initial member. All initial members are voters. Their admissions carry
// keys and addresses, so no config file has to list the new machines. No other node is admitted (PROTOCOL K9).
func (f *Formation) hardState(id string) core.HardState {
	var members []core.Member
	var admissions []core.Admission
	for _, n := range f.InitialMembers {
		id := core.NodeID(n.ID)
		info := peerapi.Admission{Key: n.Key[:], PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr}
		members = append(members, core.Member{ID: id, Inc: core.Inc(n.Nonce[:]), Addr: n.GossipAddr, Voter: true})
		admissions = append(admissions, core.Admission{ID: id, State: core.AdmissionMember, Info: info.Encode()})
	}
	for _, n := range f.Removed[:min(len(f.Removed), core.MaxAdmissions-len(admissions))] {
		a := core.Admission{ID: core.NodeID(n.ID), State: core.AdmissionRemoved}
		if n.Key != (chain.PublicKey{}) {
			a.Info = peerapi.Admission{Key: n.Key[:], PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr}.Encode()
		}
		admissions = append(admissions, a)
	}
	cfg := core.NewConfig(core.ConfigVersion{CTerm: f.Term, Ver: 1}, members, admissions...)
	self, _ := cfg.Member(core.NodeID(id))
	return core.HardState{
		ClusterID: core.ClusterID(f.Cluster), ID: self.ID, Inc: self.Inc, Boot: 1, Term: f.Term,
		Vote: core.Vote{Kind: core.VoteClosed}, Cfg: cfg,
	}
}

// String returns the report of the formation, in several lines.
func (f *Formation) String() string {
	var ids []string
	for _, n := range f.InitialMembers {
		ids = append(ids, n.ID)
	}
	return fmt.Sprintf("Cluster %v was formed by %s.\n%s", core.ClusterID(f.Cluster), strings.Join(ids, ", "),
		lossText(f.Final, f.Tip)+"Possibly lost: revocations of node keys that only the lost disks had.\n")
}

// lossText names what a recovery keeps and what it can lose.
func lossText(final, tip Ref) string {
	text := "Kept: no block so far.\n"
	if final.Height > 0 {
		text = fmt.Sprintf("Kept: the final blocks up to %d (%v).\n", final.Height, final.Hash)
	}
	if tip.Height > final.Height {
		text += fmt.Sprintf("Kept as well: blocks %d to %d, which are on a disk and not known to be final.\n",
			final.Height+1, tip.Height)
	}
	return text + fmt.Sprintf("Possibly lost: blocks from height %d on that only the lost disks had.\n", final.Height+1)
}

// idle returns why no node may run on the directory, or "".
func (s *State) idle() string {
	if s.Intent != nil {
		return "this node is to form a new cluster with " + strings.Join(s.Intent.Nodes, ",")
	}
	for _, d := range s.Disputes {
		if !d.Kept {
			return d.String()
		}
	}
	return ""
}
