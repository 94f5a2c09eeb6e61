package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// handlePeerStatus processes the status of another node, and persists any resulting change, such as a halt
// (internals/recovery.md F4).
func (a *Agent) handlePeerStatus(own, other *NodeStatus) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.observePeer(own, other) {
		a.queueSave()
	}
}

// observePeer records the status of another node and updates our disputes accordingly. It reports whether a.state
// changed. The caller must hold mu.
func (a *Agent) observePeer(own, other *NodeStatus) bool {
	foreign := own.inCluster() && other.inCluster() && other.Cluster != own.Cluster
	outranks := foreign && a.hasNewerRootGrant(other) &&
		(!other.unauthenticated || a.keys().excludes(other.Root[len(other.Root)-1], own.Cluster))
	if other.unauthenticated && foreign {
		a.unauthenticated = peerObservation{other, time.Now()}
	}
	// A member that has missed a processor key rotation granted by the root keys holds no valid processor key, so its
	// status omits its configuration. Remember separately that it is behind.
	_, member := own.Members.Find(other.ID)
	if member && other.unauthenticated && other.rootSerial() < own.rootSerial() {
		a.outdated[other.ID] = time.Now()
	}
	if other.unauthenticated && !outranks {
		return false
	}
	before := a.observations[other.PeerAddr]
	a.observations[other.PeerAddr] = peerObservation{other, time.Now()}
	if !own.inCluster() || !other.inCluster() {
		return false
	}
	if !foreign && own.Members.Admits(other.ID, block.Key(other.Key)) {
		a.former.Offer(other.Former)
	}
	var f classification
	if foreign {
		f = classifyCluster(a.recentStatuses(other.Cluster), func(tip Ref) bool { return a.hasBlock(own, tip) })
		f.outranks = outranks
	}
	if foreign && (before.NodeStatus == nil || before.Cluster != other.Cluster) {
		a.cfg.Logger.Error().Str("peer", other.ID).Stringer("cluster", core.ClusterID(other.Cluster)).
			Bool("later_root_grant", outranks).
			Msg("detected a node from another cluster of this chain; run `recover show` to compare the clusters")
	}
	if !foreign && len(other.Disputes) > 0 && !a.signedByMember(other) {
		return false
	}
	return a.state.update(own.Cluster, a.cfg.Keys.Serial(), other, f)
}

// rootSerial returns the serial number of the latest root-key grant in the status, or 0 if there is none.
func (s *NodeStatus) rootSerial() uint64 {
	if len(s.Root) == 0 {
		return 0
	}
	return s.Root[len(s.Root)-1].Serial
}

// Check returns an error while a node from another cluster of this chain is responding without a valid processor key.
// This node ignores that cluster and cannot tell whether it has halted, so the operator needs to know.
func (a *Agent) Check() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.unauthenticated
	if s.NodeStatus == nil || time.Since(s.at) >= observationTTL {
		return nil
	}
	return fmt.Errorf("%.64q at %.64q reports another cluster of this chain, %v, but has no valid processor key: "+
		"that machine is either outdated or run by an attacker", s.ID, s.PeerAddr, core.ClusterID(s.Cluster))
}

// recentStatuses returns the recently received statuses of the nodes in the given cluster. The caller must hold mu.
func (a *Agent) recentStatuses(cluster block.Hash) (all []*NodeStatus) {
	for _, s := range a.observations {
		if s.inCluster() && s.Cluster == cluster && time.Since(s.at) < observationTTL {
			all = append(all, s.NodeStatus)
		}
	}
	return all
}

// hasBlock reports whether this directory's chain contains block r. A pruned block counts as missing, unless the
// cluster's Formation records it as its Tip or Final block.
func (a *Agent) hasBlock(own *NodeStatus, r Ref) bool {
	if f := own.Formation; r.Height == 0 || f != nil && (r == f.Tip || r == f.Final) {
		return true
	}
	hash, err := a.store.HashAt(r.Height)
	return err == nil && hash == r.Hash
}

// classifyCluster determines whether another cluster is a rival or has ended (see classification), given the statuses
// of at least one of its nodes. holds reports whether our own chain contains a block.
func classifyCluster(nodes []*NodeStatus, holds func(Ref) bool) classification {
	// A node with a corrupt directory may have acknowledged blocks that it no longer reports, so assume that it holds
	// a block that we lack.
	if slices.ContainsFunc(nodes, func(s *NodeStatus) bool { return len(s.Problems) > 0 || !holds(s.Position.Tip) }) {
		return classification{rival: hasMajority(nodes, func(*NodeStatus) bool { return true })}
	}
	return classification{ended: hasMajority(nodes, func(s *NodeStatus) bool {
		return s.Halted && s.haltReason() != ""
	})}
}

// hasMajority reports whether counts returns true for a majority of a cluster's voters, given the statuses of at least
// one of its nodes. Like an election, it uses the latest configuration and identifies voters by incarnation.
func hasMajority(nodes []*NodeStatus, counts func(*NodeStatus) bool) bool {
	latest := slices.MaxFunc(nodes, func(a, b *NodeStatus) int {
		return a.Incarnations.Version.Compare(b.Incarnations.Version)
	})
	missing := slices.DeleteFunc(slices.Clone(latest.Incarnations.Voters), func(voter core.Inc) bool {
		return slices.ContainsFunc(nodes, func(s *NodeStatus) bool {
			return s.Incarnations.Local == voter && counts(s)
		})
	})
	voters := len(latest.Incarnations.Voters)
	return voters-len(missing) >= core.Majority(voters)
}

// resolveDisputes resolves all disputes in favor of this node's cluster, and returns once that decision is durable. It
// polls the other nodes first, so that this cluster does not resume alongside another cluster that has already been
// kept.
func (a *Agent) resolveDisputes(ctx context.Context) error {
	own, err := a.Status()
	if err != nil {
		return err
	}
	replies := a.client.queryAll(ctx, own)
	a.mu.Lock()
	meetAll := func() {
		for _, r := range replies {
			if s := r.anyStatus(); s != nil {
				a.observePeer(own, s)
			}
		}
	}
	meetAll()
	found := own.inCluster() && a.state.resolveDisputes(a.cfg.Keys.Serial())
	meetAll()
	halted := a.state.haltReason() != ""
	a.store.Enqueue(blockstore.Batch{Recovery: a.state.encode()}, nil)
	clear(a.informed)
	a.mu.Unlock()
	switch err := a.store.Write(blockstore.Batch{}); {
	case err != nil:
		return err
	case !found:
		return errors.New("nothing to decide: this node has not detected another cluster")
	case halted:
		return errors.New("this cluster stays halted, because the other cluster has also been kept or holds a later " +
			"root-key grant: stop the other cluster before you retry `recover keep`")
	}
	a.cfg.Logger.Warn().Str("component", "recovery").Msg("an operator has kept this cluster")
	return nil
}

// keyList contains the processor keys of a chain as of the given height.
type keyList struct {
	block.Signers
	height block.Height
}

// keys returns the processor keys of this directory's chain.
func (a *Agent) keys() *keyList {
	if a.member != nil {
		st := a.member.State()
		return &keyList{st.Signers(), st.Height()}
	}
	height := a.dir.Committed().Height
	l := a.stored.Load()
	if l == nil || l.height != height { // cached, because this reads every block since the last checkpoint
		l = &keyList{a.cfg.localChain(a.dir).signers(), height}
		a.stored.Store(l)
	}
	return l
}

// latestRootRotation returns the latest rotation granted by the root keys, preceded by the rotation before it if there
// is one. This is the value of NodeStatus.Root.
func (l *keyList) latestRootRotation() []block.Rotation {
	serial := l.Latest().Serial
	if serial == 0 {
		return nil
	}
	i := slices.IndexFunc(l.Rotations, func(r block.Rotation) bool { return r.Serial == serial })
	return l.Rotations[max(i-1, 0) : i+1]
}

// excludes reports whether r, a rotation that is not in the list, cannot possibly belong to the chain of the given
// cluster. If it could, this node may simply be behind. Rotations are public, so anyone could then halt the node by
// replaying a rotation from its own cluster.
func (l *keyList) excludes(r block.Rotation, cluster block.Hash) bool {
	return r.From <= l.height || r.FoundedTerm > uint64(FoundedTerm(cluster)) || r.FoundedTerm < l.Latest().FoundedTerm
}

// hasNewerRootGrant reports whether s contains a valid root-key grant that is later than every grant known to this
// node.
func (a *Agent) hasNewerRootGrant(s *NodeStatus) bool {
	if len(s.Root) == 0 {
		return false
	}
	before, r := a.cfg.Signers, s.Root[len(s.Root)-1]
	before.Rotations = s.Root[:len(s.Root)-1] // r's acceptance signature covers the preceding rotation
	if r.Serial <= max(before.Latest().Serial, a.keys().Latest().Serial, a.cfg.Keys.Serial()) {
		return false
	}
	zero, err := a.cfg.Executor.BlockZero(a.dir)
	if err == nil {
		_, err = before.Append(zero.Hash(), r)
	}
	return err == nil
}
