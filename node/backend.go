package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

var (
	_ server.Backend      = (*Node)(nil)
	_ server.AdminBackend = (*Node)(nil)
)

// Submit brings tx to the leader and returns when it is final or impossible, see [Node.SubmitAll].
func (n *Node) Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	got := n.SubmitAll(ctx, []*block.Tx{tx}, api.WaitFinal)[0]
	return got.Receipt, got.Err
}

// SubmitAll parses transactions that come from this process, and passes them to [Node.SubmitParsed].
func (n *Node) SubmitAll(ctx context.Context, txs []*block.Tx, wait api.Wait) []api.Outcome {
	return n.SubmitParsed(ctx, n.base.Executor.ParseRequest(txs), wait)
}

// SubmitParsed implements server.Backend, see [submit.Tracker.Submit].
func (n *Node) SubmitParsed(ctx context.Context, txs []chain.Parsed, wait api.Wait) []api.Outcome {
	if err := n.recovering(); err != nil {
		return slices.Repeat([]api.Outcome{{Err: err}}, len(txs))
	}
	start := time.Now()
	out := n.submit.Submit(ctx, txs, wait)
	if wait == api.WaitAccepted {
		return out
	}
	var height block.Height // of events and err; no transaction is in block 0
	var events *block.Events
	var err error
	for i := range out {
		if out[i].Err != nil {
			continue
		}
		n.metrics.submitted(start)
		r := &out[i].Receipt
		if r.Height != height {
			height = r.Height
			events, err = n.ReceiptEvents(ctx, height)
		}
		if err != nil {
			n.log.Debug().Err(err).Stringer("tx", r.Hash).Msg("no events for a receipt")
			out[i] = api.Outcome{Err: api.UnknownOutcome()} // all answers have the same events: the client asks again
			continue
		}
		r.Events = api.NewTxEvents(events, r.Index)
	}
	return out
}

// Status returns the status of this node, without a question to any other.
func (n *Node) Status() api.Status {
	s := n.raft.Status()
	st := n.finals.State()
	out := n.base.Status(st)
	out.State = api.State(s.Role.String())
	out.Term = uint64(s.Term)
	out.Leader = string(s.Leader)
	out.ConfigVersion = s.Cfg.Version.Ver
	out.Quorum = s.Cfg.Majority()
	out.LeaseMs = n.raft.Lease().Milliseconds()
	out.Observing = n.ex.Observes(st)
	out.DurableHeight, _ = n.store.Tip()
	if s.TakingOver {
		out.State = api.StateCandidate // it leads when its takeover is done
	}
	for _, m := range n.raft.Members() {
		r := n.peerStatus.Report(string(m.ID))
		if string(m.ID) == n.cfg.ID {
			r.Height, r.CodeVersions = st.Height(), out.CodeVersions
		}
		admission, _ := s.Cfg.Admission(m.ID)
		out.Members = append(out.Members, api.Member{
			ID: string(m.ID), Addr: m.Addr, Voter: m.Voter, Alive: m.Alive, Height: r.Height,
			CodeVersions: r.CodeVersions, Held: admission.State == core.AdmissionNoVote, PublicKey: keyIn(admission),
		})
	}
	for _, p := range s.Cfg.Admissions {
		switch p.State {
		case core.AdmissionInvited:
			out.Invited = append(out.Invited, string(p.ID))
			out.InvitedKeys = append(out.InvitedKeys, keyIn(p))
		case core.AdmissionRemoved:
			out.Removed = append(out.Removed, string(p.ID))
		case core.AdmissionMember, core.AdmissionNoVote:
		}
	}
	return out
}

// keyIn returns the node key of an admission in hex, "" if it has none.
func keyIn(a core.Admission) string {
	info, err := peerapi.DecodeAdmission(a.Info)
	if err != nil {
		return ""
	}
	return hex.EncodeToString(info.Key)
}

// CheckFork implements server.Backend. It returns nil, because a processor stops as soon as it learns of a fork
// (PROTOCOL F4, F5).
func (n *Node) CheckFork() error { return nil }

// Leading reports whether this node leads under a lease that is valid now.
func (n *Node) Leading() bool { return n.raft.Leading() }

// HoldsLease is Leading, but a leader whose lease has lapsed first sends a heartbeat and waits for a majority to answer
// it. It waits at most as long as two heartbeats are apart: load balancers ask often, and a leader that is cut off has
// to answer them soon.
func (n *Node) HoldsLease(ctx context.Context) bool {
	if n.raft.Lease() >= time.Millisecond {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.Raftify.Timings().Heartbeat)
	defer cancel()
	return n.raft.Round(ctx) == nil && n.raft.Leading()
}

// LeaderTransfer implements server.AdminBackend.
func (n *Node) LeaderTransfer(ctx context.Context, to string) error {
	return n.membership.TransferLeadership(ctx, to)
}

// MemberChange implements server.AdminBackend.
func (n *Node) MemberChange(ctx context.Context, req api.MemberRequest) error {
	return n.membership.Change(ctx, req)
}

// Cluster returns the status of all members, as this node has received it.
func (n *Node) Cluster() api.Cluster { return n.peerStatus.Cluster() }

// WatchCluster returns the same several times a second.
func (n *Node) WatchCluster(ctx context.Context) <-chan *api.Cluster { return n.peerStatus.Watch(ctx) }

// selfStatus returns the status that this node gives to its peers.
func (n *Node) selfStatus() api.NodeReport {
	s := n.Status()
	r := api.NodeReport{
		State: s.State, Term: s.Term, Leader: s.Leader, Height: s.Height, Tip: n.view.Load().Tip.Height,
		LeaseMs: s.LeaseMs,
		Syncing: s.Syncing, Ready: n.Ready() == nil, Health: s.Health, UptimeMs: time.Since(n.start).Milliseconds(),
		API:          n.apiURL(),
		CodeVersions: s.CodeVersions, ClockMs: n.clocks.OwnMs(), Version: n.cfg.Version, Problems: s.Problems,
		Empty: s.ConfigVersion == 0, Starting: n.raft.Status().CheckingDir, Stopping: n.stopping.Load(),
		RetainsFrom: n.cfg.Retention.LowestBlock(s.Height), Fingerprints: n.base.Fingerprints,
	}
	if s.Height > 0 {
		r.Base = max(s.Base, n.base.Backfill.Reached(), 1)
	}
	r.Backup = n.backups.Newest()
	r.FreeBytes = n.health.FreeBytes()
	r.LeadsLast = n.cfg.LeadLast
	r.PendingRestart = n.base.PendingRestart()
	if r.Speed, r.YieldedMs = n.speed.Report(); n.health.Impaired() {
		r.Speed = api.Speed{}
	}
	version := n.raft.Status().Cfg.Version
	r.ConfigTerm, r.ConfigVersion = uint64(version.CTerm), version.Ver
	if leader, reason, _ := n.base.Leaders.Present(); leader == n.cfg.ID {
		r.LeaderReason = reason
	}
	if r.Empty {
		r.NoBootstrap = n.noBootstrap
		r.Permitted = n.permitted.Load()
	}
	return r
}

// Leaders implements server.Backend. It adds the leaders that only the journal still has.
func (n *Node) Leaders() api.Leaders {
	l := n.base.Leaders.Leaders(n.cfg.ID, time.Now())
	l.Earlier = n.journal.LeadersBefore(l.Spans[0].From)
	return l
}

// apiURL returns the URL of this node's API for other hosts, "" before the API listens. If it listens on all addresses,
// the URL has the host of the peer link.
func (n *Node) apiURL() string {
	host, port, err := net.SplitHostPort(n.APIAddr())
	if err != nil {
		return ""
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		host = ""
		for _, p := range n.cfg.Peer.Peers {
			if p.ID == n.cfg.ID {
				host, _, _ = net.SplitHostPort(p.Addr)
			}
		}
		if host == "" {
			return ""
		}
	}
	scheme := "http://"
	if n.cfg.API.Certificate != nil {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(host, port)
}

// engineObserver is the Node as the engine sees it: it passes decisions of the engine to the parts that need them.
type engineObserver Node

var _ execution.Observer = (*engineObserver)(nil)

// Finalized implements execution.Observer.
func (e *engineObserver) Finalized(b *block.Block) {
	e.metrics.finalized(b)
	e.checkCode()
	e.submit.Finalized(b)
	e.base.Events.Publish(api.Event{Block: api.NewBlockEvent(b)})
	(*Node)(e).watchUpgrade()
	e.recorder.Finalized(b, e.finals.State().Signers())
}

// checkCode tells the election at once whether this node can build the first block of another version: the chain
// stalls meanwhile.
func (e *engineObserver) checkCode() {
	if st := e.finals.State(); st.LastSwitch() == st.Height() && st.Height() > 0 {
		e.health.CheckNow()
	}
}

// Installed implements execution.Observer.
func (e *engineObserver) Installed(b *block.Block, st *chain.State) {
	e.checkCode()
	e.submit.Finalized(b)
	e.submit.SnapshotInstalled(st)
	e.base.Events.Publish(api.Event{Block: api.NewBlockEvent(b)})
	(*Node)(e).watchUpgrade()
}

// Rejected implements execution.Observer.
func (e *engineObserver) Rejected(term core.Term, rejections []execution.Rejection) {
	e.submit.Rejected(term, rejections)
}

// ErrOtherPeers is returned by SetPeers when the peers are not those that the node was started with.
var ErrOtherPeers = driver.ErrOtherPeers

// SetPeers changes the addresses of the peers while the node runs: those of their links, and those of their gossip, as
// in driver.Config. It returns ErrOtherPeers, and changes nothing, if the ids or keys of the peers or this node's own
// address differ. Connections stay; a new address is used for the next one. An address that was given with `member add`
// takes precedence. Safe for concurrent use.
func (n *Node) SetPeers(links []peer.Peer, gossip []core.Peer) error {
	n.reload.Lock()
	defer n.reload.Unlock()
	old := n.peers.Configured()
	if len(old) != len(links) {
		return fmt.Errorf("set peers: %w", ErrOtherPeers)
	}
	for _, p := range links {
		i := slices.IndexFunc(old, func(q peer.Peer) bool { return q.ID == p.ID })
		if i < 0 || !old[i].PublicKey.Equal(p.PublicKey) || p.ID == n.cfg.ID && p.Addr != old[i].Addr {
			return fmt.Errorf("set peers: %s: %w", p.ID, ErrOtherPeers)
		}
	}
	if err := n.raft.SetPeers(gossip); err != nil {
		return err
	}
	n.peers.SetConfigured(slices.Clone(links))
	n.raft.Post(func(core.Instant, *core.Core) { n.peers.Refresh() })
	return nil
}

// SetGossipKeys replaces the keys of the gossip, see driver.Node.SetKeys. It returns an error before Run.
func (n *Node) SetGossipKeys(keys [][]byte) error {
	n.reload.Lock()
	defer n.reload.Unlock()
	if err := n.raft.SetKeys(keys); err != nil {
		return err
	}
	n.gossipKeys = keys
	return nil
}

// SetChainLimit changes how fast the chain may grow while this node leads: Limits.ChainBytes and ChainBurst.
func (n *Node) SetChainLimit(bytesPerSecond, burst int) {
	n.growth.Set(time.Now(), bytesPerSecond, burst)
}

// SetSyncRate changes how many bytes a second this node sends to nodes that catch up, all together. 0 is no limit. The
// rate of answers that are being sent changes too.
func (n *Node) SetSyncRate(bytesPerSecond int) { n.base.Sync.SetRate(int64(bytesPerSecond)) }
