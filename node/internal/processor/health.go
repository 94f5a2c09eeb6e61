package processor

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/raftify/core"
)

// healthChecker finds the health problems that only a processor can have. The health monitor polls it.
type healthChecker struct {
	*statusReporter
	poller *cluster.StatusPoller
	others *memberClient
	engine *execution.Engine
	submit *submit.Tracker
	agent  *recovery.Agent
	marker *consensus.Marker

	detector       health.Detector
	commitTimeouts atomic.Uint64 // how often this node stepped down because a commit timed out
}

// CheckHealth implements health.Source.
func (h *healthChecker) CheckHealth(now time.Time) []api.Problem {
	f := h.snapshot()
	_, quorumFull := health.DetectFullQuorum(f.Cluster)
	h.fitness.SetQuorumFull(quorumFull)
	problems := slices.Concat(h.detector.Detect(f, now), h.fitness.Problems(), h.clocks.Problems(),
		h.backups.Problems(now), h.engine.UpgradeProblems(), h.engine.RefusedOrders())
	// A volume that is mounted late hides the empty directory in which the node has started. That directory contains
	// no chain, so do not warn against the restart that fixes the problem.
	if f.Cluster.ConfigVersion == 0 && f.Tip == 0 {
		problems = slices.DeleteFunc(problems, func(p api.Problem) bool { return p.Reason == api.ReasonCorrupt })
	}
	// Skip the key check on a node that has not joined yet. It has only block 0, whose key may not be the key that the
	// cluster currently uses.
	if err := h.rotation.Check(); err != nil && f.Cluster.ConfigVersion > 0 {
		problems = append(problems, health.NewProblem(api.ReasonProcessorKey, "%v", err))
		// report the stall even if no client is waiting
		if errors.Is(err, keyring.ErrKeyMissing) && h.view.Load().Leading {
			problems = append(problems,
				health.NewProblem(api.ReasonCommitStalled, "this node is the leader but cannot sign blocks"))
		}
	}
	if err := h.agent.Check(); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonClusterMismatch, "%v", err))
	}
	if err := h.marker.Failure(); err != nil {
		p := health.NewProblem(api.ReasonDiskFailing, "meta_dir: %v", err)
		p.Next = "Make meta_dir writable. Until then, a stale copy of the data directory may go undetected."
		problems = append(problems, p)
	}
	for _, m := range f.Cluster.Members {
		if m.Alive && m.ID != h.cfg.ID && f.Links[m.ID].Failure != "" && !f.Links[m.ID].Connected {
			h.prober.TriggerProbe() // the handshake may be failing because its large packets are dropped
		}
		if text := h.genesisCheck.Mismatch(m.ID); text != "" && f.Links[m.ID].Connected {
			problems = append(problems,
				health.NewProblem(api.ReasonChainMismatch, "%s (peer address: %s)", text, m.Addr))
		}
	}
	if _, found := health.FindProblem(problems,
		api.ReasonCommitStalled, api.ReasonSyncStalled, api.ReasonNoLeader); found {
		h.prober.TriggerProbe()
	}
	return problems
}

// snapshot collects the state of the node's components as input for the health checks.
func (h *healthChecker) snapshot() *health.Snapshot {
	c, s := h.poller.Cluster(), h.Status()
	v := h.view.Load()
	leaderHeight, inContact := h.others.LeaderHeight()
	if !inContact {
		leaderHeight = v.LeaderHeight
	}
	f := &health.Snapshot{
		Cluster: &c, Tip: v.Tip.Height, LeaderHeight: leaderHeight, LoopAge: h.raft.LoopAge(),
		OldestWait: h.submit.OldestWait(), Sync: s.Sync, Syncing: s.Syncing, StepDowns: h.commitTimeouts.Load(),
		BootstrapBlocker: h.bootstrapBlocker, NoCode: h.fullNode.CheckAppVersion() != nil,
		Links: map[string]health.Link{},
	}
	f.WriteStall = h.fullNode.Store.RecentStall(time.Second)
	f.SyncLatency = h.fitness.SyncLatency()
	f.Backlog, _ = h.fullNode.Final.State().Backlog() // corruption is handled by the components that need this data
	f.Lateness, _ = h.timerLateness()
	f.Postponed, _ = h.fullNode.Final.State().Postponed()
	election := h.raft.Status()
	local, isMember := election.Cfg.Member(core.NodeID(h.cfg.ID))
	f.Replaced = isMember && local.Inc != election.Inc
	f.AwaitedVoters = h.rotation.RequiredVoterCount()
	f.InitialMembers = h.cfg.InitialMembers()
	if other := h.agent.UnlistedNode(); other != nil {
		f.UnlistedNode = health.FormatMember(other.ID, other.PeerAddr)
		f.UnlistedLeaderless = !h.agent.SeesLeader()
	}
	if other := h.agent.RemovedBy(); other != nil {
		f.RemovedBy = health.FormatMember(other.ID, other.PeerAddr)
	}
	connected := h.link.Connected()
	for _, m := range h.raft.Members() {
		id := string(m.ID)
		link := health.Link{
			Connected: slices.Contains(connected, id),
			LargeLost: m.Alive && h.prober.LargePacketsLost(id), KeyMismatch: h.link.HasKeyMismatch(id),
			NameUnresolved: h.link.NameUnresolved(id),
		}
		link.Failure, link.KeyRefused = h.link.LastDialError(id)
		link.KeyRefused = link.KeyRefused && !h.agent.IsBehind(id, election.Cfg.Version)
		f.Links[id] = link
	}
	return f
}
