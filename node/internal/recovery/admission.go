package recovery

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/raftify/driver"
)

// This file decides which node keys are trusted during a recovery (internals/keys.md K9) and during a split-brain
// dispute.

func (c *Config) peersFile() membership.PeersFile {
	return membership.PeersFile{Disk: c.Disk, Dir: c.MetaDir, ID: c.ID}
}

// latestMemberList returns the member list with the highest configuration version. On a tie, the first list wins.
func latestMemberList(lists ...membership.StoredPeers) membership.StoredPeers {
	return slices.MaxFunc(lists, func(a, b membership.StoredPeers) int { return a.Version.Compare(b.Version) })
}

// memberLists returns the known member lists of the old cluster. The first list is this machine's own: the latest list
// in its data directories or, failing that, the list in its config file. It is followed by any newer lists from other
// nodes, because this machine may have missed a new member or a revocation. Those lists never replace the first,
// because an attacker with a stolen key can claim any configuration.
func (c *Config) memberLists(local, others []*NodeStatus) []membership.StoredPeers {
	var own membership.StoredPeers
	for _, p := range c.Peer.Peers {
		own.Peers = append(own.Peers, membership.StoredPeer{ID: p.ID, Peer: p.Addr, Key: block.Key(p.PublicKey)})
	}
	for _, s := range local {
		own = latestMemberList(own, s.Members)
	}
	lists := []membership.StoredPeers{own}
	for _, s := range others {
		if s.Members.Version.Compare(own.Version) > 0 {
			lists = append(lists, s.Members)
		}
	}
	return lists
}

// isRevoked reports whether any of the member lists marks n as removed, or contains a different node key for it.
func (c *Config) isRevoked(n Node, lists []membership.StoredPeers) bool {
	return slices.ContainsFunc(lists, func(list membership.StoredPeers) bool {
		x, found := list.Find(n.ID)
		return found && (x.Removed || x.Key != block.Key(n.Key))
	})
}

// checkNotRevoked returns ErrRefused if the old cluster has revoked this node's key, unless Force.Key is set
// (internals/keys.md K9).
func (c *Config) checkNotRevoked(own Node, lists []membership.StoredPeers, o *Options) error {
	if !c.isRevoked(own, lists) || o.Force.Key {
		return nil
	}
	return fmt.Errorf("%w: the old cluster has removed %s or replaced its node key %.16s, so an attacker may hold "+
		"this key; recover on another node (see operating/troubleshooting.md#a-recovery-does-not-finish)",
		ErrRefused, c.ID, block.Key(own.Key))
}

// checkAllResponding returns ErrRefused unless every other member either responds or is listed in lost, but not both
// (internals/recovery.md F1). An unresponsive member may merely be stopped, in which case it may have acknowledged
// blocks that this node lacks, or may later form a cluster of its own.
func (c *Config) checkAllResponding(lists []membership.StoredPeers, others []*NodeStatus, lost []string) error {
	for _, id := range lost {
		if c.isResponding(id, others) {
			return fmt.Errorf("%w: %s is listed in --lost but still responds: remove the node from --lost, or stop "+
				"it permanently", ErrRefused, id)
		}
	}
	silent := slices.DeleteFunc(c.unresponsiveMembers(lists, others), func(id string) bool {
		return slices.Contains(lost, id)
	})
	if len(silent) > 0 {
		return fmt.Errorf("%w: no response from %.500s: start every surviving node, even with an empty data "+
			"directory (list a node in --lost only if it is permanently lost)",
			ErrRefused, strings.Join(silent, ", "))
	}
	return nil
}

// isResponding reports whether id is this node, or one of the nodes that returned a status in others.
func (c *Config) isResponding(id string, others []*NodeStatus) bool {
	return id == c.ID || indexOfNode(others, id) >= 0
}

// indexOfNode returns the index of node id's status, or -1. A replaced machine does not speak for its successor.
func indexOfNode(all []*NodeStatus, id string) int {
	return slices.IndexFunc(all, func(s *NodeStatus) bool { return s.ID == id && !s.replaced })
}

// unresponsiveMembers returns the sorted ids of the members that do not respond.
func (c *Config) unresponsiveMembers(lists []membership.StoredPeers, others []*NodeStatus) (ids []string) {
	for _, list := range lists {
		for _, x := range list.Peers {
			if !x.Removed && !c.isResponding(x.ID, others) {
				ids = append(ids, x.ID)
			}
		}
	}
	return union(ids)
}

// inviteMembers records each other member known to this machine in f.Invited if it responded with a valid node key, and
// otherwise in f.Removed (internals/keys.md K9). It returns the statuses of the invited members.
func (c *Config) inviteMembers(
	f *Formation, lists []membership.StoredPeers, others []*NodeStatus,
) (invited []*NodeStatus) {
	for _, x := range lists[0].Peers {
		if x.ID == c.ID {
			continue
		}
		i := indexOfNode(others, x.ID)
		if i < 0 || c.isRevoked(others[i].Node, lists) {
			f.Removed = append(f.Removed, Node{x.ID, x.Peer, chain.PublicKey(x.Key)})
			continue
		}
		f.Invited = append(f.Invited, others[i].Node)
		invited = append(invited, others[i])
	}
	return invited
}

// These prefixes separate the two kinds of message that are signed with a node key: a member's disputes, and a
// `recover keep` request. Only the node key proves that the sender is a member, or is a command on that member's
// machine. A processor key is not enough, because every lost machine holds one too (internals/recovery.md F4).
const (
	disputesDomain = "baton/recovery/disputes/v1\n"
	keepDomain     = "baton/recovery/keep/v1\n"
)

func (s *NodeStatus) signedBytes() []byte {
	return slices.Concat([]byte(disputesDomain), s.Cluster[:], (&State{Disputes: s.Disputes}).encode())
}

// signedByMember reports whether the disputes in s are signed by a current member of this node's cluster.
func (a *Agent) signedByMember(s *NodeStatus) bool {
	hs, _ := driver.DecodeState(a.store.Election()) // on error the configuration is empty, so no member is found
	member, found := membership.PeersOf(hs.Cfg, nil).Find(s.ID)
	return found && !member.Removed && ed25519.Verify(member.Key[:], s.signedBytes(), s.Signature)
}

// signKeepRequest returns the signature that authenticates an opKeep request. It is sent only to the local node, and
// never leaves the machine.
func (c *Config) signKeepRequest() []byte { return ed25519.Sign(c.Peer.Key, []byte(keepDomain)) }
