package processor

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/raftify/core"
)

// healthSource adapts Node to health.Source, which the health monitor polls for problems.
type healthSource struct{ node *Node }

// CheckHealth implements health.Source.
func (s healthSource) CheckHealth(now time.Time) []api.Problem {
	n := s.node
	f := n.healthSnapshot()
	_, quorumFull := health.DetectFullQuorum(f.Cluster)
	n.health.SetQuorumFull(quorumFull)
	problems := slices.Concat(n.detector.Detect(f, now), n.health.Problems(), n.clocks.Problems(),
		n.backups.Problems(now), n.engine.UpgradeProblems(), n.engine.RefusedOrders())
	// A volume that is mounted late hides the empty directory in which the node has started. That directory contains
	// no chain, so do not warn against the restart that fixes the problem.
	if f.Cluster.ConfigVersion == 0 && f.Tip == 0 {
		problems = slices.DeleteFunc(problems, func(p api.Problem) bool { return p.Reason == api.ReasonCorrupt })
	}
	// Skip the key check on a node that has not joined yet. It has only block 0, whose key may not be the key that the
	// cluster currently uses.
	if err := n.rotation.Check(); err != nil && f.Cluster.ConfigVersion > 0 {
		problems = append(problems, health.NewProblem(api.ReasonProcessorKey, "%v", err))
		// report the stall even if no client is waiting
		if errors.Is(err, keyring.ErrKeyMissing) && n.view.Load().Leading {
			problems = append(problems,
				health.NewProblem(api.ReasonCommitStalled, "this node is the leader but cannot sign blocks"))
		}
	}
	if err := n.agent.Check(); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClusterMismatch, "%v", err))
	}
	if err := n.marker.Failure(); err != nil {
		p := health.NewProblem(api.ReasonDiskFailing, "meta_dir: %v", err)
		p.Next = "Make meta_dir writable. Until then, a stale copy of the data directory may go undetected."
		problems = append(problems, p)
	}
	for _, m := range f.Cluster.Members {
		if m.Alive && m.ID != n.cfg.ID && f.Links[m.ID].Failure != "" && !f.Links[m.ID].Connected {
			n.prober.TriggerProbe() // the handshake may be failing because its large packets are dropped
		}
		if text := n.genesisCheck.Mismatch(m.ID); text != "" && f.Links[m.ID].Connected {
			problems = append(problems,
				health.NewProblem(api.ReasonChainMismatch, "%s (peer address: %s)", text, m.Addr))
		}
	}
	if _, found := health.FindProblem(problems,
		api.ReasonCommitStalled, api.ReasonSyncStalled, api.ReasonNoLeader); found {
		n.prober.TriggerProbe()
	}
	return problems
}

// healthSnapshot collects the state of the node's components as input for the health checks.
func (n *Node) healthSnapshot() *health.Snapshot {
	c, s := n.Cluster(), n.Status()
	v := n.view.Load()
	leaderHeight, inContact := n.LeaderHeight()
	if !inContact {
		leaderHeight = v.LeaderHeight
	}
	f := &health.Snapshot{
		Cluster: &c, Tip: v.Tip.Height, LeaderHeight: leaderHeight, LoopAge: n.raft.LoopAge(),
		OldestWait: n.submit.OldestWait(), Sync: s.Sync, Syncing: s.Syncing, StepDowns: n.commitTimeouts.Load(),
		BootstrapBlocker: n.bootstrapBlocker, NoCode: n.fullNode.CheckAppVersion() != nil,
		Links: map[string]health.Link{},
	}
	f.WriteStall = n.store.RecentStall(time.Second)
	f.SyncLatency = n.health.SyncLatency()
	f.Backlog, _ = n.finals.State().Backlog() // corruption is handled by the components that need this data
	f.Lateness, _ = n.timerLateness()
	f.Postponed, _ = n.finals.State().Postponed()
	election := n.raft.Status()
	local, isMember := election.Cfg.Member(core.NodeID(n.cfg.ID))
	f.Replaced = isMember && local.Inc != election.Inc
	f.AwaitedVoters = n.rotation.RequiredVoterCount()
	f.InitialMembers = n.cfg.InitialMembers()
	if other := n.agent.UnlistedNode(); other != nil {
		f.UnlistedNode = health.FormatMember(other.ID, other.PeerAddr)
		f.UnlistedLeaderless = !n.agent.SeesLeader()
	}
	if other := n.agent.RemovedBy(); other != nil {
		f.RemovedBy = health.FormatMember(other.ID, other.PeerAddr)
	}
	connected := n.link.Connected()
	for _, m := range n.raft.Members() {
		id := string(m.ID)
		link := health.Link{
			Connected: slices.Contains(connected, id),
			LargeLost: m.Alive && n.prober.LargePacketsLost(id), KeyMismatch: n.link.HasKeyMismatch(id),
			NameUnresolved: n.link.NameUnresolved(id),
		}
		link.Failure, link.KeyRefused = n.link.LastDialError(id)
		link.KeyRefused = link.KeyRefused && !n.agent.IsBehind(id, election.Cfg.Version)
		f.Links[id] = link
	}
	return f
}

// Ready returns nil if this node can serve a read and get a transaction to the leader: the leader responds to its
// requests, and it keeps up with the leader's blocks. It ignores problems that all nodes may share, such as full disks,
// because a load balancer would then drop every node although reads still work.
func (n *Node) Ready() error {
	if n.fullNode.Draining() {
		return server.ErrShuttingDown
	}
	v := n.view.Load()
	problems := n.fullNode.Monitor.Problems()
	if p, frozen := health.DetectStuckLoop(n.raft.LoopAge(), n.detector.ElectionTimeout); frozen {
		return errors.New(p.Text)
	}
	if v.Leader == "" || v.Leader == n.cfg.ID && !v.Leading {
		if p, found := health.FindProblem(problems, api.ReasonRemoved, api.ReasonReplaced, api.ReasonNoCluster,
			api.ReasonIsolated, api.ReasonNoMajority, api.ReasonNoLeader); found {
			return fmt.Errorf("%s. %s", p.Text, p.Next)
		}
		return errors.New("no contact with a leader")
	}
	if err := n.checkRecovering(); err != nil {
		return errors.New(err.Message)
	}
	if !v.Leading {
		if err := n.checkLeader(v); err != nil {
			return err
		}
	}
	if behind := n.fullNode.BlocksBehind(); behind > 0 {
		return fmt.Errorf("this node is %d blocks behind the leader", behind)
	}
	return nil
}

// checkLeader returns an error if this follower cannot use the leader in v to serve clients. Heartbeats do not prove
// that it can, because reads and transactions travel over the peer link, which is a separate connection.
func (n *Node) checkLeader(v *replication.View) error {
	leader := v.Leader
	if text := n.genesisCheck.Mismatch(leader); text != "" {
		return errors.New(text)
	}
	if !v.LeaderServes {
		return fmt.Errorf("the new leader %s is still catching up", leader)
	}
	report, responds := n.peerStatus.FreshReport(leader)
	if !responds || !slices.Contains(n.link.Connected(), leader) {
		text := "the leader " + leader + " does not respond on its peer port"
		if failure, _ := n.link.LastDialError(leader); failure != "" {
			text += " (" + failure + ")"
		}
		return errors.New(text)
	}
	if n.prober.LargePacketsLost(leader) {
		return fmt.Errorf("large messages do not reach the leader %s", leader)
	}
	if _, leaderLacksCode := health.FindProblem(report.Problems, api.ReasonCodeMissing); leaderLacksCode {
		return nil // no node can execute the next block, but all of them can serve reads
	}
	return n.fullNode.CheckAppVersion()
}

// LeaderHeight returns the leader's committed height, or false if there is no leader that responds to this node.
//
// The heartbeats alone are not enough, because a leader announces no height in them until it has committed a block in
// its own term. That may be waiting for this very node to catch up.
func (n *Node) LeaderHeight() (block.Height, bool) {
	v := n.view.Load()
	if v.Leading {
		return v.LeaderHeight, true
	}
	report, responds := n.peerStatus.FreshReport(v.Leader)
	return max(v.LeaderHeight, report.Height), responds
}
