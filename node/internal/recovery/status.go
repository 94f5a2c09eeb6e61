package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Ref identifies a block by its height and hash.
type Ref struct {
	Height block.Height `json:"height"`
	Hash   block.Hash   `json:"hash"`
}

// Position is used to compare how up to date two chains are, in the same way as an election does (PROTOCOL R6), except
// that a chain from a more recently formed cluster always ranks higher.
type Position struct {
	Formed core.Term `json:"founded_term"`
	Synced core.Term `json:"synced_term"`
	Tip    Ref       `json:"tip"`
}

func (p Position) compare(o Position) int {
	return cmp.Or(cmp.Compare(p.Formed, o.Formed), cmp.Compare(p.Synced, o.Synced),
		cmp.Compare(p.Tip.Height, o.Tip.Height))
}

// NodeStatus describes a data directory, and the node that runs on it.
type NodeStatus struct {
	Node
	// Cluster is the ID of the directory's cluster, or zero if the directory has never been in a cluster.
	Cluster block.Hash `json:"cluster,omitzero"`
	// Term is the highest term recorded in the directory. A running node also takes its high-water mark into account.
	Term   core.Term `json:"term"`
	Voters []string  `json:"voters,omitempty"`
	// Incarnations identifies the directory and the voters by incarnation, which is how an election counts them.
	Incarnations Incarnations `json:"incarnations,omitzero"`
	// Members contains the node keys and the removed nodes from the latest configuration that the node has stored.
	Members membership.StoredPeers `json:"members,omitzero"`
	// Addresses lists the peer addresses of all nodes known to this node.
	Addresses []string `json:"addresses,omitempty"`
	// Former lists the addresses that the node's cluster has given up. They are polled too, but unlike Addresses, they
	// may belong to strangers by now.
	Former []membership.FormerAddr `json:"former_addresses,omitempty"`

	Genesis block.Hash `json:"genesis,omitzero"`
	// Base is the lowest height from which all blocks are stored.
	Base block.Height `json:"base"`
	// Stored is the height of the latest state checkpoint.
	Stored block.Height `json:"state_height"`
	// Final is the latest signed block, or zero if there is none. Tail contains the hashes of the stored blocks above
	// it.
	Final    Ref          `json:"final"`
	Tail     []block.Hash `json:"tail,omitempty"`
	Position Position     `json:"position"`
	// Served is the term of the latest recovery in this chain that has served clients, which a cluster does only after
	// it has rotated the processor key (internals/keys.md K5). It is 0 if there was none.
	Served core.Term `json:"served_term,omitempty"`
	// Problems lists the reasons why the directory may lack blocks that its node has acknowledged.
	Problems []string `json:"problems,omitempty"`
	State
	// Signature is the signature over Disputes, made with the node key. It is empty if there are no disputes.
	Signature []byte `json:"signature,omitempty"`

	// Time is the current time on a running node, in Unix seconds.
	Time int64 `json:"time,omitempty"`
	// Leader is the leader that a running node follows.
	Leader string `json:"leader,omitempty"`
	// Waiting is the reason why the node may not take part in a cluster, such as a halt, or "" if it may.
	Waiting string `json:"waiting,omitempty"`
	// Halted is set if the process responds but is not running a node: it is a [HaltedNode]. The chain of a halted
	// directory does not change.
	Halted bool `json:"halted,omitempty"`
	// Replicas contains the recent reports of the replicas that follow a running node. Only commands receive it.
	Replicas []cluster.ReplicaReport `json:"replicas,omitempty"`
	// Root contains the latest key rotation granted by the root keys, preceded by the rotation before it if there is
	// one.
	Root []block.Rotation `json:"root,omitempty"`

	// unauthenticated is set if the status arrived on a connection that was not authenticated with a valid processor
	// key. In that case only Root can be verified, and all other fields are untrusted.
	unauthenticated bool
	// replaced is set if the status came from a former address, and the node's ID now belongs to another machine.
	replaced bool
}

// Incarnations contains the incarnation of a data directory, and the incarnations of the voters in its configuration.
type Incarnations struct {
	Local   core.Inc           `json:"local"`
	Voters  []core.Inc         `json:"voters"`
	Version core.ConfigVersion `json:"version"`
}

// briefStatus returns the subset of a status that may be exchanged on a connection without a valid processor key.
func (s *NodeStatus) briefStatus() *NodeStatus {
	b := &NodeStatus{
		Node: Node{ID: s.ID, PeerAddr: s.PeerAddr}, Leader: s.Leader, Root: s.Root, unauthenticated: s.unauthenticated,
	}
	if s.inCluster() {
		b.Cluster = s.Cluster
	}
	return b
}

// directory is read access to a data directory. It is implemented by [blockstore.Store] and [blockstore.Reader].
type directory interface {
	archive.Source
	statemachine.GenesisStore
	Tip() (block.Height, block.Hash)
	Position() (synced uint64, height block.Height, tip block.Hash)
	Checkpoint() (blockstore.Checkpoint, bool)
	Election() []byte
	Recovery() []byte
}

// readDirStatus returns a NodeStatus with only those fields set that can be read from a data directory.
func readDirStatus(f directory) (s *NodeStatus, err error) {
	state, _ := f.Checkpoint()
	s = &NodeStatus{Base: f.Base(), Stored: state.Height}
	if s.State, err = decodeState(f.Recovery()); err != nil {
		return nil, err
	}
	if s.Formation != nil {
		s.Addresses = slices.Clone(s.Formation.Addresses)
	}
	if s.Intent != nil {
		s.Addresses = union(s.Addresses, s.Intent.Addresses)
	}
	if err := s.fillFromHardState(f.Election()); err != nil {
		return nil, err
	}
	s.readChain(f)
	return s, nil
}

func (s *NodeStatus) fillFromHardState(raw []byte) error {
	if raw == nil {
		return nil
	}
	hs, err := driver.DecodeState(raw)
	if err != nil {
		return fmt.Errorf("stored election state: %w", err)
	}
	s.Cluster = block.Hash(hs.ClusterID)
	s.Term = hs.Term
	if hs.Stale {
		s.Problems = append(s.Problems, "other nodes have shown that the directory is a stale copy")
	}
	s.Incarnations = Incarnations{Local: hs.Inc, Version: hs.Cfg.Version}
	for _, m := range hs.Cfg.Members {
		if m.Voter {
			s.Voters = append(s.Voters, string(m.ID))
			s.Incarnations.Voters = append(s.Incarnations.Voters, m.Inc)
		}
	}
	s.Members = membership.PeersOf(hs.Cfg, nil)
	s.Addresses = union(s.Addresses, peerAddrs(s.Members))
	return nil
}

// readChain fills in the fields that describe the end of the directory's chain, such as Final, Tail and Position. It
// uses only the blocks that are readable.
func (s *NodeStatus) readChain(f directory) {
	if zero, err := f.Block(0); err == nil {
		s.Genesis = zero.Hash()
	}
	var last *block.Block
	for h := f.Committed().Height; h >= max(s.Base, 1) && last == nil; h-- {
		if final, err := f.FinalWithoutEvents(h); err == nil {
			last = final.Block
			s.Final = Ref{h, last.Hash()}
		}
	}
	synced, promised, _ := f.Position()
	tip, _ := f.Tip()
	for h := s.Final.Height + 1; h <= tip; h++ {
		b, err := f.Block(h)
		if err != nil {
			break
		}
		last = b
		s.Tail = append(s.Tail, b.Hash())
	}
	if last != nil {
		// Fall back to the term of the last block in case the stored synced term is unknown, or refers to blocks that
		// are now missing.
		s.Position = Position{FoundedTerm(s.Cluster), core.Term(last.Header.Term), Ref{last.Header.Height, last.Hash()}}
	}
	switch end := s.Position.Tip; {
	case end.Height < promised:
		s.Problems = append(s.Problems, fmt.Sprintf("blocks %d to %d are corrupt or missing", end.Height+1, promised))
	case s.Intent == nil:
		s.Position.Synced = max(s.Position.Synced, core.Term(synced))
	case s.Intent.Position.Tip == end:
		s.Position = s.Intent.Position
	}
	s.Term = max(s.Term, s.Position.Synced, core.Term(synced))
}

// fillStatus completes s with this node's identity, the peer addresses from its config file, and the reason why it may
// not run, if any.
func (c *Config) fillStatus(s *NodeStatus) {
	s.Node = c.self()
	s.Waiting = s.haltReason()
	for _, p := range c.Peer.Peers {
		s.addHint(p.Addr)
	}
}

// addHint adds an address that may be outdated to s.Addresses, unless the cluster is known to have given it up.
func (s *NodeStatus) addHint(addr string) {
	if !membership.ContainsAddr(s.Former, addr) {
		s.Addresses = union(s.Addresses, []string{addr})
	}
}

// allAddresses returns s.Addresses and the former addresses.
func (s *NodeStatus) allAddresses() []string {
	addrs := slices.Clone(s.Addresses)
	for _, x := range s.Former {
		addrs = append(addrs, x.Addr)
	}
	return union(addrs)
}

// peerAddrs returns the peer addresses of the nodes that are not removed.
func peerAddrs(members membership.StoredPeers) (addrs []string) {
	for _, x := range members.Peers {
		if !x.Removed {
			addrs = append(addrs, x.Peer)
		}
	}
	return addrs
}

// union returns the sorted, deduplicated strings from all of the lists.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// hasRecentBlock reports whether r is the node's latest final block, or one of the non-final blocks above it.
func (s *NodeStatus) hasRecentBlock(r Ref) bool {
	if r.Height <= s.Final.Height {
		return r == s.Final
	}
	i := r.Height - s.Final.Height - 1
	return i < block.Height(len(s.Tail)) && s.Tail[i] == r.Hash
}

// bestChain returns the node whose chain a recovery should continue from: the node with the highest Position among
// those that hold the latest final block (internals/recovery.md F2). Ties are broken in favor of the node that retains
// the most old blocks, to which a shorter chain can link, then the node with the highest final block, and then the
// first node.
func bestChain(all []*NodeStatus) *NodeStatus {
	latest := slices.MaxFunc(all, func(a, b *NodeStatus) int { return cmp.Compare(a.Final.Height, b.Final.Height) })
	holders := slices.DeleteFunc(slices.Clone(all), func(s *NodeStatus) bool { return !s.hasRecentBlock(latest.Final) })
	return slices.MaxFunc(holders, func(a, b *NodeStatus) int {
		return cmp.Or(a.Position.compare(b.Position), cmp.Compare(max(b.Base, 1), max(a.Base, 1)),
			cmp.Compare(a.Final.Height, b.Final.Height))
	})
}

// pageBytes is the size at which readBlocks stops adding blocks to a response. A response may exceed it by one block.
const pageBytes = 4 << 20

// readBlocks returns the stored blocks with heights in [from, to], stopping early once they add up to pageBytes. It
// returns no blocks if the directory does not contain the block at height from.
func readBlocks(f directory, from, to block.Height) (blocks []*block.Block, err error) {
	for h, size := from, 0; h <= to && size < pageBytes; h++ {
		b, err := f.Block(h)
		if errors.Is(err, blockstore.ErrNotFound) && !blockstore.IsCorruption(err) ||
			errors.Is(err, blockstore.ErrPruned) {
			break
		}
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, b)
		size += b.Size()
	}
	return blocks, nil
}
