package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// A node that loses both data_dir and meta_dir has only its config and its keys left. These files must tell it that the
// chain has started, and where to find the members. The service may not write to them, so commands copy both facts from
// the member list that the node keeps in meta_dir (PROTOCOL R26.12).

var errNotJoined = errors.New("has not joined a cluster with its current key")

// SyncResult is the result of [Node.Sync].
type SyncResult struct {
	// Changed lists the files that were rewritten.
	Changed []string `json:"changed"`
	// Warnings describes the files that are outdated but could not be rewritten.
	Warnings []string `json:"warnings"`
}

// Sync marks the node's processor key file as belonging to a chain that has started, and writes the current members to
// its config file. It works whether or not the node is running, and returns an error if the node is not a member of a
// cluster. A file that cannot be written causes only a warning.
func (n *Node) Sync() (*SyncResult, error) {
	cfg, stored, err := n.loadMember()
	if err != nil {
		return nil, err
	}
	res := &SyncResult{Changed: []string{}, Warnings: []string{}}
	n.markKey(cfg, res)
	n.updatePeers(cfg, stored, func(config.Peer, membership.StoredPeer) bool { return true }, res)
	return res, nil
}

// SyncScheduled is like [Node.Sync], but is safe to run unattended. It does nothing on a replica, or on a node that is
// stopped or has not joined, because an operator may be preparing that node's files.
//
// It also keeps the addresses that an operator has edited. It replaces a member's address only if the cluster has given
// up that address, and the member is alive at its new address.
func (n *Node) SyncScheduled(ctx context.Context) (*SyncResult, error) {
	res := &SyncResult{Changed: []string{}, Warnings: []string{}}
	cfg, stored, err := n.loadMember()
	var status api.Status
	if err == nil {
		status, err = n.Client().Status(ctx)
	}
	if errors.Is(err, errReplica) || errors.Is(err, errNotJoined) || errors.Is(err, admin.ErrNoNode) {
		return res, nil
	}
	if err != nil {
		return nil, err
	}
	former := readFormerAddrs(cfg)
	hasMoved := func(listed config.Peer, x membership.StoredPeer) bool {
		arrived := func(m api.Member) bool { return m.ID == x.ID && m.Alive && m.Addr == x.Peer }
		return membership.ContainsAddr(former, listed.Addr) && slices.ContainsFunc(status.Members, arrived)
	}
	n.markKey(cfg, res)
	if status.Leader != "" { // otherwise the stored members may be older than the config
		n.updatePeers(cfg, stored, hasMoved, res)
	}
	return res, nil
}

// loadMember returns the config and the stored members of a processor that has joined a cluster.
func (n *Node) loadMember() (cfg *config.Config, stored membership.StoredPeers, err error) {
	if cfg, err = n.Binary.Load(n.ConfigFile); err != nil {
		return nil, stored, err
	}
	if cfg.IsReplica() {
		return nil, stored, errReplica
	}
	if stored, err = readStoredPeers(cfg); err == nil && !hasFormed(cfg, stored) {
		err = fmt.Errorf("%s %w: see `%s status`", cfg.ID, errNotJoined, n.Binary.Program)
	}
	return cfg, stored, err
}

// SyncAfterChange is like [Node.Sync], but first gives the node time to store the latest membership change. That change
// has already succeeded, so any failure is only a warning. It does nothing if the node is stopped: the membership has
// not changed then, and the operator may have corrected addresses that the node has yet to learn.
func (n *Node) SyncAfterChange(ctx context.Context) *SyncResult {
	wanted, cancel := context.WithTimeout(ctx, convergeTimeout)
	defer cancel()
	if _, err := n.Client().Status(wanted); errors.Is(err, admin.ErrNoNode) {
		return &SyncResult{}
	}
	if view, err := n.ClusterStatus(wanted); err == nil {
		n.awaitStoredPeers(ctx, view.ConfigVersion, convergeTimeout)
	}
	res, err := n.Sync()
	if errors.Is(err, errNotJoined) {
		return &SyncResult{} // for example, a new node has been moved before it has joined
	}
	if err != nil {
		return &SyncResult{Warnings: []string{"cannot update this node's list of peers: " + admin.OneLine(err)}}
	}
	return res
}

// awaitStoredPeers waits up to limit for the node to store the members of a cluster that has formed, in the given
// version or a later one. It reports whether the node did.
func (n *Node) awaitStoredPeers(ctx context.Context, version uint64, limit time.Duration) bool {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return false
	}
	for end := time.Now().Add(limit); ; {
		stored, _ := readStoredPeers(cfg) // an unreadable file counts as missing
		if hasFormed(cfg, stored) && stored.Version.Ver >= version {
			return true
		}
		if time.Now().After(end) || !wait.Sleep(ctx, pollInterval/4) {
			return false
		}
	}
}

func (n *Node) markKey(cfg *config.Config, res *SyncResult) {
	switch changed, err := cfg.MarkChainStarted(); {
	case err != nil:
		res.Warnings = append(res.Warnings, fmt.Sprintf("cannot record in %s that the chain has started, so this "+
			"node could start it again after losing its disk (%s): replace the file with the output of `%s key "+
			"export-processor`", cfg.Paths().ProcessorKey, admin.OneLine(err), n.Binary.Program))
	case changed:
		res.Changed = append(res.Changed, cfg.Paths().ProcessorKey)
	}
}

// updatePeers writes the members in stored to the config file. mayMove decides whether the stored address of a member
// replaces the address that the file lists for it.
func (n *Node) updatePeers(
	cfg *config.Config, stored membership.StoredPeers, mayMove func(config.Peer, membership.StoredPeer) bool,
	res *SyncResult,
) {
	members, changed := comparePeers(cfg, stored)
	if len(changed) == 0 {
		return
	}
	former := readFormerAddrs(cfg)
	for _, listed := range cfg.Peers {
		i := slices.IndexFunc(members, func(p config.Peer) bool {
			return p.ID == listed.ID && strings.EqualFold(p.PublicKey, listed.PublicKey)
		})
		switch x, _ := stored.Find(listed.ID); {
		case i >= 0 && !mayMove(listed, x):
			members[i].Addr = listed.Addr
		case i < 0 && !stored.Uses(listed.Addr) && !membership.ContainsAddr(former, listed.Addr):
			// The config file may be the only record of that machine, which could be recovered beside the cluster (F1).
			res.Warnings = append(res.Warnings, fmt.Sprintf("peers in %s stays outdated until the node has stored the "+
				"old address of %s, %s, to keep watching it: restart the node", n.ConfigFile, listed.ID, listed.Addr))
			return
		}
	}
	if len(cfg.ChangedPeers(members)) == 0 {
		return
	}
	if err := n.Binary.SetPeers(n.ConfigFile, cfg.Peers, members); err != nil {
		list, _ := json.Marshal(members) // cannot fail for strings
		sizes := config.ResizeElection(cfg.Election, len(members))
		res.Warnings = append(res.Warnings, fmt.Sprintf("cannot update peers in %s (%s): set election.expect to %d, "+
			"election.max_voters to %d and peers to %s", n.ConfigFile, admin.OneLine(err), sizes.Expect,
			sizes.MaxVoters, list))
		return
	}
	res.Changed = append(res.Changed, n.ConfigFile)
}

// OutdatedPeers returns a note with the command that corrects the peers in a config file, if they differ from the
// members that its node has stored. It contacts no node, and returns nil if the files are unreadable.
func (b *Binary) OutdatedPeers(file string) []string {
	cfg, err := b.Load(file)
	if err != nil {
		return nil
	}
	stored, _ := readStoredPeers(cfg) // `run` reports an unreadable file
	_, changed := comparePeers(cfg, stored)
	if len(changed) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("peers in this node's config is outdated for %s, so the node may be unable to rejoin "+
		"after losing its disk: run `%s member sync --config %s`", strings.Join(changed, ", "), b.Program,
		shellquote.Path(file))}
}

// comparePeers returns the list of peers that cfg should contain, and the ids whose entries differ. It reports no
// difference for a node that has been removed or replaced. Nor does it for the only remaining member, because an
// outdated list is safer than a list with which the node could bootstrap alone.
func comparePeers(cfg *config.Config, stored membership.StoredPeers) (members []config.Peer, changed []string) {
	members = admittedPeers(cfg, stored)
	if own, _ := stored.Find(cfg.ID); own.Removed || !hasFormed(cfg, stored) || len(members) < 2 {
		return nil, nil
	}
	return members, cfg.ChangedPeers(members)
}

// admittedPeers returns the members and invited nodes in stored as a list of peers. The node of cfg keeps the address
// from its config.
func admittedPeers(cfg *config.Config, stored membership.StoredPeers) (peers []config.Peer) {
	for _, x := range stored.Peers {
		if x.ID == cfg.ID {
			self, _ := cfg.Self()
			x.Peer = self.Addr
		}
		if !x.Removed && x.Peer != "" {
			peers = append(peers, config.Peer{ID: x.ID, Addr: x.Peer, PublicKey: x.Key.String()})
		}
	}
	return peers
}

// hasFormed reports whether stored proves that the cluster of cfg has formed. The bootstrap's own configuration, whose
// term is 0, is no proof, because a crash may still erase it. Neither is a list with another key for this node, which
// may be left over from another chain.
func hasFormed(cfg *config.Config, stored membership.StoredPeers) bool {
	self, _ := cfg.Self()
	own, _ := stored.Find(cfg.ID)
	return stored.Version.CTerm > 0 && (own.Removed || strings.EqualFold(own.Key.String(), self.PublicKey))
}

// readStoredPeers reads the member list in meta_dir. It does not open the data directory, whose lock could keep the
// node from starting.
func readStoredPeers(cfg *config.Config) (membership.StoredPeers, error) {
	like := processor.NewConfig(&config.Node{Config: cfg})
	return like.PeersFile().Read()
}

// readFormerAddrs returns the former addresses that the node has stored in meta_dir. An unreadable file counts as
// empty, so that no address is dropped.
func readFormerAddrs(cfg *config.Config) []membership.FormerAddr {
	like := processor.NewConfig(&config.Node{Config: cfg})
	former, err := like.PeersFile().ReadFormer()
	if err != nil {
		return nil
	}
	return former.List()
}
