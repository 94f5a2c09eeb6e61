package recovery

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/raftify/driver"
)

// This file decides which node keys count in a recovery (PROTOCOL K9), and in a dispute.

func (c *Config) peersFile() cluster.PeersFile {
	return cluster.PeersFile{Disk: c.Disk, Dir: c.StateDir, ID: c.ID}
}

// storedKeys returns the node keys that the directories of this node and of its sources have.
func (a *Agent) storedKeys(own *NodeStatus, sources []Source) (cluster.StoredPeers, error) {
	file, err := a.cfg.peersFile().Read()
	all := []cluster.StoredPeers{keysIn(a.store), file}
	if own.Intent != nil {
		all = append(all, own.Intent.Known)
	}
	for _, s := range sources {
		if s.Directory != nil {
			all = append(all, keysIn(s.Directory))
		}
	}
	return newestKeys(all...), err
}

func keysIn(f directory) cluster.StoredPeers {
	hs, _ := driver.DecodeState(f.Election()) // a replica has none
	return cluster.PeersOf(hs.Cfg, nil)
}

// parseInitialMembers returns the sorted ids of a list of ID or ID=KEY, and the keys.
func parseInitialMembers(list []string) (ids []string, keys map[string]block.Key, err error) {
	keys = map[string]block.Key{}
	for _, entry := range list {
		id, text, named := strings.Cut(entry, "=")
		if ids = append(ids, id); named {
			var key block.Key
			if err := key.UnmarshalText([]byte(text)); err != nil {
				return nil, nil, fmt.Errorf("the node key of %s: %w", id, err)
			}
			if slices.Contains(slices.Collect(maps.Values(keys)), key) {
				return nil, nil, fmt.Errorf("the node key of %s is named twice", id)
			}
			keys[id] = key
		}
	}
	return union(ids), keys, nil
}

// knownKeys returns the node keys that this initial member and the others have stored. A node that this initial member
// refuses does not count.
func (c *Config) knownKeys(own *Intent, replies []Reply) cluster.StoredPeers {
	all := []cluster.StoredPeers{own.Known}
	for _, r := range replies {
		if s := r.Status; s != nil && s.Intent != nil && c.checkKey(s.Node, own, own.Known) == nil {
			all = append(all, s.Intent.Known)
		}
	}
	return newestKeys(all...)
}

// newestKeys returns for each id the admission of the newest configuration that has one. It sorts its argument.
func newestKeys(all ...cluster.StoredPeers) cluster.StoredPeers {
	slices.SortStableFunc(all, func(a, b cluster.StoredPeers) int { return b.Version.Compare(a.Version) })
	newest := cluster.StoredPeers{Version: all[0].Version}
	for _, s := range all {
		for _, x := range s.Peers {
			if _, found := newest.Find(x.ID); !found {
				newest.Peers = append(newest.Peers, x)
			}
		}
	}
	return newest
}

// checkKey returns an error if an initial member has another key than the operator has named. Without a named key, it
// returns an error if the old cluster had the id, and has not left it with this key. newest is what all initial members
// know. It only adds refusals to those of the own intent, because a thief can claim any configuration.
func (c *Config) checkKey(n Node, own *Intent, newest cluster.StoredPeers) error {
	key := block.Key(n.Key)
	if named, ok := own.Keys[n.ID]; ok {
		if named != key {
			return fmt.Errorf("%s at %s has the node key %.16s, and --nodes names %.16s", n.ID, n.PeerAddr, key, named)
		}
		return nil
	}
	const advice = "write the files of an initial member with a new id, with `member layout`"
	for _, known := range []cluster.StoredPeers{own.Known, newest} {
		switch last, found := known.Find(n.ID); {
		case !found || last.Key == key:
		case last.Key == block.Key{}:
			return fmt.Errorf("%s was removed from the old cluster, so its node key does not count: %s", n.ID, advice)
		default:
			return fmt.Errorf("%s at %s has the node key %.16s, which is revoked or unknown; the old cluster has "+
				"%.16s for it: use the files with that key, or %s; if its key is the newer one, name it in --nodes as "+
				"%[1]s=KEY", n.ID, n.PeerAddr, key, last.Key, advice)
		}
	}
	return nil
}

// unknownInitialMembers returns the other initial members whose keys an intent has neither from the operator nor from a
// directory.
func (c *Config) unknownInitialMembers(o *Intent) []string {
	return slices.DeleteFunc(slices.Clone(o.Nodes), func(id string) bool {
		_, named := o.Keys[id]
		_, stored := o.Known.Find(id)
		return id == c.ID || named || stored
	})
}

// Only the node key proves that a node is a member, or that a command runs on its machine. A processor key does not:
// each lost machine has one (PROTOCOL F4).
const (
	disputesDomain = "baton/recovery/disputes/v1\n"
	keepDomain     = "baton/recovery/keep/v1\n"
)

func (s *NodeStatus) signedBytes() []byte {
	return slices.Concat([]byte(disputesDomain), s.Cluster[:], (&State{Disputes: s.Disputes}).encode())
}

// signedByMember reports whether a node of this node's configuration has signed the disputes of a status.
func (a *Agent) signedByMember(s *NodeStatus) bool {
	member, found := keysIn(a.store).Find(s.ID)
	return found && !member.Removed && ed25519.Verify(member.Key[:], s.signedBytes(), s.Signature)
}

// keepProof returns the proof of a request opKeep. It never leaves the machine.
func (c *Config) keepProof() []byte { return ed25519.Sign(c.Peer.Key, []byte(keepDomain)) }

// revocationText names the revocations that a recovery can lose. version is that of the newest known configuration.
func revocationText(version uint64) string {
	lost := fmt.Sprintf("revocations of node keys after version %d of the configuration", version)
	if version == 0 {
		lost = "all revocations of node keys, because no configuration is left so far"
	}
	return "Possibly lost: " + lost + ".\nThe new cluster admits only the initial members, until `member add`.\n" +
		"If the files of an initial member are older than a revocation, run `member rekey` there afterwards.\n"
}
