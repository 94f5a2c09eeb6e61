package node

import (
	"context"
	"time"

	"github.com/baton-ha/baton/node/cluster"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// clusterParts know the other members, and change them for an operator.
type clusterParts struct {
	marker        *cluster.Marker
	peers         *cluster.PeerList
	membership    *cluster.Membership
	peerStatus    *cluster.PeerStatus
	leaderHistory *cluster.LeaderHistory
	clocks        *cluster.Clocks
	health        *cluster.Health
	failures      *cluster.FailureDetector
	genesisCheck  *cluster.GenesisCheck
	upgrades      *cluster.Upgrades
	wanted        *cluster.WantedVersion
}

// makeClusterParts makes the parts that need the election and the peer link.
func (n *Node) makeClusterParts() {
	cfg := &n.cfg
	timings := cfg.Raftify.Timings()
	n.leaderHistory = cluster.NewLeaderHistory(n.start)
	n.membership = cluster.NewMembership(cluster.MembershipConfig{
		ID: cfg.ID, Election: n.raft, Client: n.client, Peers: n.peers, View: n.loop.view.Load,
		Publish:     n.events.Publish,
		LacksBlocks: func() bool { return n.backfill.Missing() },
		CheckOnce:   func() bool { return n.mutant.broken(checkEarly) },
	})
	n.clocks = cluster.NewClocks(cluster.ClocksConfig{
		ID: cfg.ID, Clock: cfg.Machine.Clock, Election: n.raft, Chain: n.finals, Alarms: n.metrics.alarms,
		Logger: n.log,
	})
	n.peerStatus = cluster.NewPeerStatus(cluster.StatusConfig{
		Self: n.selfStatus, Status: n.Status, Members: n.raft.Members, Leader: func() string {
			return n.loop.view.Load().Leader
		},
		Lease: timings.LeaseDuration(), Clocks: n.clocks, Publish: n.events.Publish,
	}, n.client)
	n.health = cluster.NewHealth(cluster.HealthConfig{
		Disk: cfg.Machine.Disk, DataDir: cfg.DataDir, FreeBytes: cfg.Limits.FreeBytes, Code: n.missingCode,
		Clock: (*nodeClock)(n), App: cfg.Health, Logger: n.log,
	}, n.raft)
	n.upgrades = cluster.NewUpgrades(cluster.UpgradeConfig{
		ID: cfg.ID, Members: func() core.Configuration { return n.raft.Status().Cfg }, Leading: func() bool {
			return n.loop.view.Load().Leading
		},
		State: n.finals.State, TryMigrate: n.engine.TryMigrate, Client: n.client, Initiate: n.engine.Initiate,
		Logger: n.log,
	})
	n.wanted = cluster.NewWantedVersion(cfg.UpgradeTo, cluster.WantedVersionConfig{
		Leading: func() bool { return n.loop.view.Load().Leading }, State: n.finals.State, Logger: n.log,
		Propose: func(ctx context.Context, version string) error { return n.ProposeUpgrade(ctx, version, false) },
	})
	n.failures = cluster.NewFailureDetector(n.raft, n.client, n.peers.Allowed, timings, n.network().DialContext)
	n.genesisCheck = cluster.NewGenesisCheck(n.chainIdentity(), n.client, n.log, n.metrics.alarms.Inc)
}

// nodeClock connects the engine, which is made first, and the health checks to the clocks.
type nodeClock Node

// BlockTimeMs implements execution.Clock.
func (n *nodeClock) BlockTimeMs() (int64, bool) {
	if n.mutant.broken(ownClock) {
		return n.clocks.OwnMs(), true
	}
	return n.clocks.BlockTimeMs()
}

// Check returns an error if this node should not lead because of a clock.
func (n *nodeClock) Check() error {
	if n.mutant.broken(ownClock) {
		return nil
	}
	return n.clocks.Check()
}

// missingCode returns why this program cannot execute the next block, nil if it can.
func (n *Node) missingCode() error { return execution.MissingCode(n.ex, n.finals.State()) }

func (n *Node) chainIdentity() peerapi.ChainIdentity {
	return peerapi.ChainIdentity{ChainID: n.cfg.Genesis.ChainID, Genesis: n.finals.Genesis().Hash()}
}

// recordLeader records who leads. A node that was elected leads from the end of its takeover on.
func (n *Node) recordLeader(v *replication.View) {
	leader := v.Leader
	if leader == n.cfg.ID && !v.Leading {
		leader = ""
	}
	n.leaderHistory.Record(leader, v.Term, time.Now())
	n.peerStatus.Poll()
}
