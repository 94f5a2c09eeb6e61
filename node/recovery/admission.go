package recovery

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/cluster"
	"github.com/baton-ha/baton/raftify/driver"
)

// This file decides which node keys count in a recovery (PROTOCOL K9).

func (c *Config) peersFile() cluster.PeersFile {
	return cluster.PeersFile{Disk: c.Disk, Dir: c.StateDir, ID: c.ID}
}

// storedKeys returns the node keys that the directories of this node and of its sources have.
func (a *Agent) storedKeys(own *Survey, sources []Source) (cluster.StoredPeers, error) {
	file, err := a.cfg.peersFile().Read()
	all := []cluster.StoredPeers{keysIn(a.store), file}
	if own.Order != nil {
		all = append(all, own.Order.Known)
	}
	for _, s := range sources {
		if s.Folder != nil {
			all = append(all, keysIn(s.Folder))
		}
	}
	return newestKeys(all...), err
}

func keysIn(f folder) cluster.StoredPeers {
	hs, _ := driver.DecodeState(f.Election()) // a replica has none
	return cluster.PeersOf(hs.Cfg, nil)
}

// knownKeys returns the node keys that this founder and the others have stored.
func knownKeys(own cluster.StoredPeers, replies []Reply) cluster.StoredPeers {
	all := []cluster.StoredPeers{own}
	for _, r := range replies {
		if r.Survey != nil && r.Survey.Order != nil {
			all = append(all, r.Survey.Order.Known)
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

// checkKey returns an error if the old cluster had the id of a founder, and has not left it with this key.
func (c *Config) checkKey(n Node, known cluster.StoredPeers) error {
	const advice = "write the files of a founder with a new id, with `member layout`"
	switch last, found := known.Find(n.ID); {
	case !found || last.Key == block.Key(n.Key):
		return nil
	case last.Key == block.Key{}:
		return fmt.Errorf("%s was removed from the old cluster, so its node key does not count: %s", n.ID, advice)
	default:
		return fmt.Errorf("%s at %s has the node key %.16s, which is revoked or unknown; the old cluster has %.16s "+
			"for it: use the files with that key, or %s", n.ID, n.PeerAddr, block.Key(n.Key), last.Key, advice)
	}
}

// revocationText names the revocations that a recovery can lose. version is that of the newest known configuration.
func revocationText(version uint64) string {
	lost := fmt.Sprintf("revocations of node keys after version %d of the configuration", version)
	if version == 0 {
		lost = "all revocations of node keys, because no configuration is left so far"
	}
	return "Possibly lost: " + lost + ".\nThe new cluster admits only the founders, until `member add`.\n" +
		"If the files of a founder are older than a revocation, run `member rekey` there afterwards.\n"
}
