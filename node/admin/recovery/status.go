package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Ref names a block.
type Ref struct {
	Height block.Height `json:"height"`
	Hash   block.Hash   `json:"hash"`
}

// Position ranks a chain as an election does (PROTOCOL R6). A chain of a later cluster ranks higher.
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
	// Cluster is zero for a directory that never was in a cluster.
	Cluster block.Hash `json:"cluster,omitzero"`
	// Term is the greatest term that the directory knows. A node that answers includes that of its marker.
	Term   core.Term `json:"term"`
	Voters []string  `json:"voters,omitempty"`
	// Seats is the configuration of the directory as an election counts it.
	Seats Seats `json:"seats,omitzero"`
	// Members has the node keys and the revocations of the newest configuration that the node has stored.
	Members cluster.StoredPeers `json:"members,omitzero"`
	// Addresses are the peer addresses of all nodes that this one knows.
	Addresses []string `json:"addresses,omitempty"`

	Genesis block.Hash `json:"genesis,omitzero"`
	// Base is the lowest height from which on all blocks are stored.
	Base block.Height `json:"base"`
	// Stored is the height of the newest stored state.
	Stored block.Height `json:"state_height"`
	// Final is the newest signed block, zero if there is none. Tail has the hashes of the durable blocks above it.
	Final    Ref          `json:"final"`
	Tail     []block.Hash `json:"tail,omitempty"`
	Position Position     `json:"position"`
	// Served is the term of the latest recovery in this chain that has served clients, which a cluster does only after
	// it has rotated the processor key (PROTOCOL K5). It is 0 if there was none.
	Served core.Term `json:"served_term,omitempty"`
	// Problems are the reasons why the directory may lack blocks that its node has acknowledged.
	Problems []string `json:"problems,omitempty"`
	State
	// Signature is the node key's signature of the disputes, if there are any.
	Signature []byte `json:"signature,omitempty"`

	// Time is the clock of a running node, in Unix seconds.
	Time int64 `json:"time,omitempty"`
	// Leader is the leader that a running node follows.
	Leader string `json:"leader,omitempty"`
	// Waiting is why the node takes no part in a cluster.
	Waiting string `json:"waiting,omitempty"`
	// Halted is set if the process responds but is not running a node: it is a [HaltedNode]. The chain of a halted
	// directory does not change.
	Halted bool `json:"halted,omitempty"`
	// Root has the newest rotation that the root keys have granted, after the previous rotation if there is one.
	Root []block.Rotation `json:"root,omitempty"`

	// unproven is set if the connection has proved no valid processor key. Then only Root is more than a claim.
	unproven bool
}

// Seats has the incarnation of a directory, and those of the voters in its configuration.
type Seats struct {
	Own     core.Inc           `json:"own"`
	Voters  []core.Inc         `json:"voters"`
	Version core.ConfigVersion `json:"version"`
}

// brief returns the part of a status that is exchanged without a valid processor key.
func (s *NodeStatus) brief() *NodeStatus {
	b := &NodeStatus{Node: Node{ID: s.ID, PeerAddr: s.PeerAddr}, Leader: s.Leader, Root: s.Root, unproven: s.unproven}
	if s.inCluster() {
		b.Cluster = s.Cluster
	}
	return b
}

// directory is a [blockstore.Store] or a [blockstore.Reader].
type directory interface {
	archive.Source
	Tip() (block.Height, block.Hash)
	Position() (synced uint64, height block.Height, tip block.Hash)
	Checkpoint() (blockstore.Checkpoint, bool)
	Election() []byte
	Recovery() []byte
}

// statusOf returns the part of a status that is stored in a directory.
func statusOf(f directory) (s *NodeStatus, err error) {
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
	if err := s.readElection(f.Election()); err != nil {
		return nil, err
	}
	s.readChain(f)
	return s, nil
}

func (s *NodeStatus) readElection(raw []byte) error {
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
	s.Seats = Seats{Own: hs.Inc, Version: hs.Cfg.Version}
	for _, m := range hs.Cfg.Members {
		if m.Voter {
			s.Voters = append(s.Voters, string(m.ID))
			s.Seats.Voters = append(s.Seats.Voters, m.Inc)
		}
	}
	s.Members = cluster.PeersOf(hs.Cfg, nil)
	s.Addresses = union(s.Addresses, peerAddrs(s.Members))
	return nil
}

// readChain reads the end of the chain, as far as it is readable.
func (s *NodeStatus) readChain(f directory) {
	if zero, err := f.Block(0); err == nil {
		s.Genesis = zero.Hash()
	}
	var last *block.Block
	for h := f.Committed().Height; h >= max(s.Base, 1) && last == nil; h-- {
		if final, err := f.Final(h); err == nil {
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
		// The term of the last block stands for the synced term if that is unknown, or covers blocks that are missing.
		s.Position = Position{FormedIn(s.Cluster), core.Term(last.Header.Term), Ref{last.Header.Height, last.Hash()}}
	}
	switch end := s.Position.Tip; {
	case end.Height < promised:
		s.Problems = append(s.Problems, fmt.Sprintf("blocks %d to %d are damaged or missing", end.Height+1, promised))
	case s.Intent == nil:
		s.Position.Synced = max(s.Position.Synced, core.Term(synced))
	case s.Intent.Position.Tip == end:
		s.Position = s.Intent.Position
	}
	s.Term = max(s.Term, s.Position.Synced, core.Term(synced))
}

// describe adds the settings of this node to a status.
func (c *Config) describe(s *NodeStatus) {
	s.Node = c.self()
	s.Waiting = s.idle()
	for _, p := range c.Peer.Peers {
		s.Addresses = union(s.Addresses, []string{p.Addr})
	}
}

// peerAddrs returns the peer addresses of the nodes that are not removed.
func peerAddrs(members cluster.StoredPeers) (addrs []string) {
	for _, x := range members.Peers {
		if !x.Removed {
			addrs = append(addrs, x.Peer)
		}
	}
	return addrs
}

// union returns the different strings of some lists, sorted.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// has reports whether a block is the newest final one or in the tail.
func (s *NodeStatus) has(r Ref) bool {
	if r.Height <= s.Final.Height {
		return r == s.Final
	}
	i := r.Height - s.Final.Height - 1
	return i < block.Height(len(s.Tail)) && s.Tail[i] == r.Hash
}

// best returns the chain with the greatest position among those that contain the newest final block (PROTOCOL F2). Of
// equal chains it returns the one with the most old blocks, which a shorter chain can link to, then the one that is
// final furthest, and then the first one.
func best(all []*NodeStatus) *NodeStatus {
	newest := slices.MaxFunc(all, func(a, b *NodeStatus) int { return cmp.Compare(a.Final.Height, b.Final.Height) })
	holders := slices.DeleteFunc(slices.Clone(all), func(s *NodeStatus) bool { return !s.has(newest.Final) })
	return slices.MaxFunc(holders, func(a, b *NodeStatus) int {
		return cmp.Or(a.Position.compare(b.Position), cmp.Compare(max(b.Base, 1), max(a.Base, 1)),
			cmp.Compare(a.Final.Height, b.Final.Height))
	})
}

// pageBytes bounds the blocks of one answer, except for the first block.
const pageBytes = 4 << 20

// readBlocks returns stored blocks from one height up to another, as many as fit into a page. It returns none if the
// directory does not have the first.
func readBlocks(f directory, from, to block.Height) (blocks []*block.Block, err error) {
	for h, size := from, 0; h <= to && size < pageBytes; h++ {
		b, err := f.Block(h)
		if errors.Is(err, blockstore.ErrNotFound) && !blockstore.IsDamage(err) || errors.Is(err, blockstore.ErrPruned) {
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
