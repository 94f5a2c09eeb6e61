package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	_ api.Backend      = (*Node)(nil)
	_ api.AdminBackend = (*Node)(nil)
)

// readyLag is how many blocks a ready node may be behind the leader.
const readyLag = 50

// Submit brings tx to the leader and returns when it is final or impossible, see [submit.Tracker].
func (n *Node) Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	start := time.Now()
	r, err := n.submit.Submit(ctx, tx)
	if err != nil {
		return r, err
	}
	n.metrics.submitted(start)
	e, err := n.history.Events(ctx, r.Height)
	if err != nil {
		n.log.Debug().Err(err).Stringer("tx", r.Hash).Msg("no events for a receipt")
		return api.Receipt{}, api.UnknownOutcome() // every answer has the same events, so the client asks again
	}
	r.Events = wire.NewTxEvents(e, r.Index)
	return r, nil
}

// SubmitAsync checks tx and returns when it is on its way to the leader.
func (n *Node) SubmitAsync(_ context.Context, tx *block.Tx) (block.Hash, error) {
	if err := n.submit.SubmitAsync(tx); err != nil {
		return block.Hash{}, err
	}
	return tx.Hash(), nil
}

// Status returns the status of this node, without a question to any other.
func (n *Node) Status() api.Status {
	s := n.raft.Status()
	st := n.finals.State()
	out := api.Status{
		ID: n.cfg.ID, State: wire.State(s.Role.String()), Term: uint64(s.Term), Leader: string(s.Leader),
		Height: st.Height(), Base: n.store.Base(), TipHash: st.BlockHash(), StateRoot: st.Root(), ChainID: st.ChainID(),
		Genesis: n.finals.Genesis().Hash(), ChainVersion: st.ChainVersion(),
		CodeVersion: strings.Join(n.ex.CodeVersions(), ","), CodeVersions: n.ex.CodeVersions(),
		Observing:     n.ex.Observes(st),
		ConfigVersion: s.Cfg.Version.Ver, Quorum: s.Cfg.Majority(), LeaseMs: n.raft.Lease().Milliseconds(),
		PID: os.Getpid(), SupervisorPID: n.cfg.SupervisorPID, Members: []api.Member{},
	}
	out.DurableHeight, _ = n.store.Tip()
	if s.TakingOver {
		out.State = wire.StateCandidate // it leads when its takeover is done
	}
	v := n.loop.view.Load()
	if p, busy := n.installer.Progress(); busy {
		out.Syncing = true
		out.Sync = &wire.SyncStatus{
			Height: p.Height, Done: p.Done, Bytes: p.Bytes, Pieces: p.Pieces,
			BytesPerSecond: int64(p.BytesPerSecond), RemainingMs: p.Remaining.Milliseconds(),
		}
	}
	out.Syncing = out.Syncing || v.LeaderHeight > st.Height()+readyLag
	for _, m := range n.raft.Members() {
		r := n.peerStatus.Report(string(m.ID))
		if string(m.ID) == n.cfg.ID {
			r.Height, r.CodeVersions = st.Height(), out.CodeVersions
		}
		pin, _ := s.Cfg.Admission(m.ID)
		out.Members = append(out.Members, api.Member{
			ID: string(m.ID), Voter: m.Voter, Alive: m.Alive, Height: r.Height, Held: pin.State == core.AdmissionNoVote,
			CodeVersions: r.CodeVersions,
		})
	}
	for _, p := range s.Cfg.Admissions {
		switch p.State {
		case core.AdmissionInvited:
			out.Invited = append(out.Invited, string(p.ID))
		case core.AdmissionRemoved:
			out.Removed = append(out.Removed, string(p.ID))
		case core.AdmissionMember, core.AdmissionNoVote:
		}
	}
	out.Health = n.health.Status()
	if err := n.repairer.Failure(); err != nil {
		out.Health = err.Error()
	}
	return out
}

// Ready returns nil if this node has caught up and is in contact with a leader.
func (n *Node) Ready() error {
	v := n.loop.view.Load()
	h := n.finals.Height()
	switch {
	case v.Leader == "" || v.Leader == n.cfg.ID && !v.Leading:
		return errors.New(cmp.Or(n.awaitedCluster(), "no contact with a leader"))
	case n.genesisCheck.Mismatch(v.Leader) != "":
		return errors.New(n.genesisCheck.Mismatch(v.Leader))
	case n.missingCode() != nil:
		return n.missingCode()
	case v.LeaderHeight > h+readyLag:
		return fmt.Errorf("%d blocks behind the leader", v.LeaderHeight-h)
	}
	return nil
}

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

// Subscribe returns the events from now on.
func (n *Node) Subscribe(ctx context.Context) <-chan api.Event {
	return n.events.Subscribe(ctx, subscriberBuffer)
}

// Gatherer returns this node's metrics.
func (n *Node) Gatherer() prometheus.Gatherer { return n.metrics.reg }

// AddMetrics adds the metrics of something else in this process.
func (n *Node) AddMetrics(c prometheus.Collector) error { return n.metrics.reg.Register(c) }

// LeaderTransfer implements api.AdminBackend.
func (n *Node) LeaderTransfer(ctx context.Context, to string) error {
	return n.membership.TransferLeadership(ctx, to)
}

// MemberChange implements api.AdminBackend.
func (n *Node) MemberChange(ctx context.Context, req wire.MemberRequest) error {
	return n.membership.Change(ctx, req)
}

// Cluster returns the status of all members, as this node has received it.
func (n *Node) Cluster() api.Cluster { return n.peerStatus.Cluster() }

// WatchCluster returns the same several times a second.
func (n *Node) WatchCluster(ctx context.Context) <-chan *api.Cluster { return n.peerStatus.Watch(ctx) }

// Leaders returns who led when, as this node has seen it since it started.
func (n *Node) Leaders() api.Leaders { return n.leaderHistory.Leaders(n.cfg.ID, time.Now()) }

// selfStatus returns the status that this node gives to its peers.
func (n *Node) selfStatus() wire.NodeReport {
	s := n.Status()
	return wire.NodeReport{
		State: s.State, Term: s.Term, Leader: s.Leader, Height: s.Height, Tip: n.loop.view.Load().Tip.Height,
		LeaseMs: s.LeaseMs,
		Syncing: s.Syncing, Ready: n.Ready() == nil, Health: s.Health, UptimeMs: n.uptime().Milliseconds(),
		API:          n.apiURL(),
		CodeVersions: s.CodeVersions, ClockMs: n.clocks.OwnMs(),
	}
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
