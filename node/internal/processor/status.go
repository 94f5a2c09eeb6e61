package processor

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/backup/tracker"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/health/fitness"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// statusReporter describes this node to clients, load balancers and peers. It only reads the other components.
type statusReporter struct {
	cfg          *Config
	start        time.Time
	fullNode     *fullnode.Node
	raft         *driver.Node
	loop         *consensus.Loop
	view         *pubsub.Value[replication.View]
	link         *peer.Link
	reports      *cluster.Reports
	clocks       *cluster.ClockMonitor
	latency      *cluster.LatencyMonitor
	prober       *cluster.Prober
	genesisCheck *cluster.GenesisChecker
	backups      *tracker.Tracker
	rotation     *membership.KeyRotation
	fitness      *fitness.Monitor

	bootstrapBlocker   string      // see [Config.bootstrapBlocker]
	bootstrapPermitted atomic.Bool // whether the node has a usable permission to bootstrap
	stopping           atomic.Bool
	refusal            atomic.Pointer[releaseRefusal] // the latest one, or nil
}

// releaseRefusal records that this node has refused a block from a leader that runs another release.
type releaseRefusal struct {
	version string // of the leader's binary
	at      time.Time
}

// Status returns the status of this node, without contacting any other node.
func (s *statusReporter) Status() api.Status {
	election := s.raft.Status()
	st := s.fullNode.Final.State()
	out := s.fullNode.Status(st)
	out.State = api.State(election.Role.String())
	out.Term = uint64(election.Term)
	out.Leader = string(election.Leader)
	out.ConfigVersion = election.Cfg.Version.Ver
	out.Quorum = election.Cfg.Majority()
	out.LeaseMs = s.raft.Lease().Milliseconds()
	out.Observing = s.fullNode.Executor.NeedsSnapshot(st)
	out.DurableHeight, _ = s.fullNode.Store.Tip()
	if election.TakingOver {
		out.State = api.StateCandidate // an elected node counts as the leader only after its takeover
	}
	for _, m := range s.raft.Members() {
		r := s.reports.Report(string(m.ID))
		if string(m.ID) == s.cfg.ID {
			r.Height, r.CodeVersions = st.Height(), out.CodeVersions
		}
		admission, _ := election.Cfg.Admission(m.ID)
		out.Members = append(out.Members, api.Member{
			ID: string(m.ID), Addr: m.Addr, Voter: m.Voter, Alive: m.Alive, Height: r.Height,
			CodeVersions: r.CodeVersions, Held: admission.State == core.AdmissionNoVote,
			PublicKey: admissionKey(admission),
		})
	}
	for _, p := range election.Cfg.Admissions {
		switch p.State {
		case core.AdmissionInvited:
			out.Invited = append(out.Invited, string(p.ID))
			out.InvitedKeys = append(out.InvitedKeys, admissionKey(p))
		case core.AdmissionRemoved:
			out.Removed = append(out.Removed, string(p.ID))
		case core.AdmissionMember, core.AdmissionNoVote:
		}
	}
	return out
}

// admissionKey returns the hex-encoded node key stored in an admission, or "" if the admission contains no key.
func admissionKey(a core.Admission) string {
	info, err := peerapi.DecodeAdmission(a.Info)
	if err != nil {
		return ""
	}
	return hex.EncodeToString(info.Key)
}

// HoldsLease is like [Node.Leading], except that a leader whose lease has expired first tries to renew it by sending a
// heartbeat and waiting for a majority to respond. It waits for at most two heartbeat intervals, because load
// balancers poll frequently and need a prompt response even from a partitioned leader.
func (s *statusReporter) HoldsLease(ctx context.Context) bool {
	if s.raft.Lease() >= time.Millisecond {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.cfg.Election.Timing().Heartbeat)
	defer cancel()
	return s.raft.Round(ctx) == nil && s.raft.Leading()
}

// PeerStatus returns the status report that this node sends to its peers.
func (s *statusReporter) PeerStatus() api.NodeReport {
	status := s.Status()
	r := api.NodeReport{
		State: status.State, Term: status.Term, Leader: status.Leader, LeaseMs: status.LeaseMs, Height: status.Height,
		Tip: s.view.Load().Tip.Height, Syncing: status.Syncing, Ready: s.Ready() == nil, Health: status.Health,
		Problems: status.Problems, UptimeMs: time.Since(s.start).Milliseconds(), API: s.apiURL(),
		CodeVersions: status.CodeVersions, ClockMs: s.clocks.LocalMs(), Version: s.cfg.Version,
		Empty: status.ConfigVersion == 0, Starting: s.raft.Status().CheckingDir, Stopping: s.stopping.Load(),
		StoredHistory: s.fullNode.StoredHistory(), Fingerprints: s.fullNode.Fingerprints,
		Acknowledging: s.loop.Acknowledging(), Distant: s.latency.IsDistant(),
		Diverged: s.fullNode.Installer.HasDiverged(),
	}
	if refusal := s.refusal.Load(); refusal != nil && time.Since(refusal.at) < execution.ProblemTTL {
		r.RefusedVersion = refusal.version
	}
	connected := s.link.Connected()
	for _, m := range status.Members {
		if m.ID != status.ID && (!m.Alive || !slices.Contains(connected, m.ID) || s.prober.LargePacketsLost(m.ID)) {
			r.Unlinked = append(r.Unlinked, m.ID)
		}
	}
	r.Backup = s.backups.Latest()
	r.Exporting = s.backups.Exporting()
	r.FreeBytes = s.fitness.FreeBytes()
	r.LeadsLast = s.cfg.LeadLast
	r.CertificateExpired = s.fullNode.HasExpiredCertificate()
	r.PendingRestart = s.fullNode.PendingRestart()
	if r.Latency, r.SinceYieldMs = s.latency.Report(); s.fitness.Impaired() {
		r.Latency = api.Latency{}
	}
	version := s.raft.Status().Cfg.Version
	r.ConfigTerm, r.ConfigVersion = uint64(version.CTerm), version.Ver
	s.fullNode.Leaders.FillReport(s.cfg.ID, &r, time.Now())
	if r.Empty {
		r.BootstrapBlocker = s.bootstrapBlocker
		r.BootstrapPermitted = s.bootstrapPermitted.Load()
	}
	return r
}

// apiURL returns the URL at which other hosts can reach this node's API, or "" if the API is not listening yet. If the
// API listens on a wildcard address, the URL uses the host of this node's peer address.
func (s *statusReporter) apiURL() string {
	host, port, err := net.SplitHostPort(s.fullNode.Backend.APIAddr())
	if err != nil {
		return ""
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		host = ""
		for _, p := range s.cfg.Peers {
			if p.ID == s.cfg.ID {
				host, _, _ = net.SplitHostPort(p.Addr)
			}
		}
		if host == "" {
			return ""
		}
	}
	scheme := "http://"
	if s.cfg.API.Certificate != nil {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(host, port)
}

// Ready returns nil if this node can serve a read and get a transaction to the leader: the leader responds to its
// requests, and it keeps up with the leader's blocks. It ignores problems that all nodes may share, such as full disks,
// because a load balancer would then drop every node although reads still work.
func (s *statusReporter) Ready() error {
	if s.fullNode.Draining() {
		return server.ErrShuttingDown
	}
	v := s.view.Load()
	problems := s.fullNode.Monitor.Problems()
	if p, frozen := health.DetectStuckLoop(s.raft.LoopAge(), s.cfg.Election.Timing().MinElection); frozen {
		return errors.New(p.Text)
	}
	if v.Leader == "" || v.Leader == s.cfg.ID && !v.Leading {
		if p, found := health.FindProblem(problems, api.ReasonRemoved, api.ReasonReplaced, api.ReasonNoCluster,
			api.ReasonIsolated, api.ReasonNoMajority, api.ReasonNoLeader); found {
			return fmt.Errorf("%s. %s", p.Text, p.Next)
		}
		return errors.New("no contact with a leader")
	}
	if err := s.rotation.CheckRecovering(); err != nil {
		return errors.New(err.Message)
	}
	if !v.Leading {
		if err := s.checkLeader(v); err != nil {
			return err
		}
	}
	if behind := s.fullNode.BlocksBehind(); behind > 0 {
		return fmt.Errorf("this node is %d blocks behind the leader", behind)
	}
	return nil
}

// checkLeader returns an error if this follower cannot use the leader in v to serve clients. Heartbeats do not prove
// that it can, because reads and transactions travel over the peer link, which is a separate connection.
func (s *statusReporter) checkLeader(v *replication.View) error {
	leader := v.Leader
	if text := s.genesisCheck.Mismatch(leader); text != "" {
		return errors.New(text)
	}
	if !v.LeaderServes {
		return fmt.Errorf("the new leader %s is still catching up", leader)
	}
	report, responds := s.reports.FreshReport(leader)
	if !responds || !slices.Contains(s.link.Connected(), leader) {
		text := "the leader " + leader + " does not respond on its peer port"
		if failure, _ := s.link.LastDialError(leader); failure != "" {
			text += " (" + failure + ")"
		}
		return errors.New(text)
	}
	if s.prober.LargePacketsLost(leader) {
		return fmt.Errorf("large messages do not reach the leader %s", leader)
	}
	if _, leaderLacksCode := health.FindProblem(report.Problems, api.ReasonCodeMissing); leaderLacksCode {
		return nil // no node can execute the next block, but all of them can serve reads
	}
	return s.fullNode.CheckAppVersion()
}

// timerLateness returns how long the oldest due scheduled message in the final state has waited. It uses the clock
// instead of the latest block's timestamp, so that the lateness also grows while the chain produces no blocks.
func (s *statusReporter) timerLateness() (time.Duration, error) {
	nowMs, known := s.clocks.BlockTimeMs()
	if !known {
		nowMs = s.clocks.LocalMs()
	}
	return s.fullNode.Final.State().Lateness(nowMs)
}
