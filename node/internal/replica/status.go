package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// maxViewAge is the maximum age of the last cluster status before the replica reports that it is not ready. Processors
// send a status ten times per second. The value leaves time to fail over past two unresponsive processors, a failure
// that a five-node cluster survives. It is also how long the clients of a partitioned replica wait before their load
// balancer or event stream switches to another node.
const maxViewAge = 2*viewTimeout + 200*time.Millisecond

// statusReporter describes this replica and its cluster to clients and load balancers.
type statusReporter struct {
	cfg      *Config
	fullNode *fullnode.Node
	upstream *upstream
	fork     *forkDetector
	follower *follower

	watchers  pubsub.Topic[*api.Cluster]
	publishMu sync.Mutex // keeps a stale view from being published after a newer view
}

// Ready returns nil if this replica can serve a read and get a transaction to the leader: it is in contact with an
// upstream node that is ready itself, and keeps up with the chain.
func (s *statusReporter) Ready() error {
	if s.fullNode.Draining() {
		return server.ErrShuttingDown
	}
	if err := s.fork.halted.Load(); err != nil {
		return *err
	}
	if s.fork.forked.Load() { // before the version check, because an upgrade in the undone blocks no longer matters
		return execution.ErrForked
	}
	if err := s.follower.checkOutdated(); err != nil {
		return err
	}
	switch v := s.upstream.view(); {
	case time.Since(v.at) > maxViewAge:
		return errors.New("this replica is cut off from the processors")
	case v.Leader == "":
		return errors.New("the processors have no leader")
	case time.Since(v.readyAt) > maxViewAge:
		return errUpstreamNotReady
	case s.upstream.submitDenied.Load():
		return errSubmitDenied
	}
	if behind := s.fullNode.BlocksBehind(); behind > 0 {
		return fmt.Errorf("this replica is %d blocks behind the processors", behind)
	}
	return nil
}

var (
	errUpstreamNotReady = errors.New("none of the processors that this replica reaches is ready")
	errSubmitDenied     = errors.New("the processors refuse transactions, because this replica has no token with " +
		"the submit scope")
)

// Status returns this replica's status, including the member list last reported by a processor.
func (s *statusReporter) Status() api.Status {
	v := s.upstream.view()
	out := s.fullNode.Status(s.fullNode.Final.State())
	out.State = api.StateReplica
	out.Term = v.Term
	out.Leader = v.Leader
	out.ConfigVersion = v.ConfigVersion
	out.Quorum = v.Quorum
	out.Invited = v.Invited
	out.Removed = v.Removed
	if time.Since(v.at) > maxViewAge {
		out.Leader = ""
	}
	for _, m := range v.Members {
		out.Members = append(out.Members,
			api.Member{ID: m.ID, Addr: m.Addr, Voter: m.Voter, Alive: m.Alive, Height: m.Height, Held: m.Held})
	}
	return out
}

// Cluster returns the cluster status last reported by a processor, combined with this replica's own chain position and
// problems.
func (s *statusReporter) Cluster() api.Cluster {
	v, st := s.upstream.view(), s.fullNode.Final.State()
	out, age := v.Cluster, time.Since(v.at)
	out.Node = s.cfg.ID
	out.Height = st.Height()
	out.TipHash = st.BlockHash()
	out.StateRoot = st.Root()
	out.Time = time.Now().UnixMilli()
	out.ChainID = st.ChainID()
	out.ChainVersion = st.ChainVersion()
	if age > maxViewAge {
		out.Leader = ""
		if !v.at.IsZero() {
			out.LeaderlessMs += age.Milliseconds()
		}
	}
	out.Members = make([]api.ClusterMember, len(v.Members))
	for i, m := range v.Members {
		if m.ReportAgeMs >= 0 {
			m.ReportAgeMs += age.Milliseconds()
		}
		m.Alive = m.Alive && age <= maxViewAge
		out.Members[i] = m
	}
	out.Ready = s.Ready() == nil
	out.Problems = s.fullNode.Monitor.Problems()
	out.PendingRestart = s.fullNode.PendingRestart()
	out.History = s.fullNode.StoredHistory()
	out.Verdict = health.Evaluate(&out)
	return out
}

// PollCluster implements server.ClusterReporter. A replica cannot poll the members, but the processor that it watches
// polls them ten times per second.
func (s *statusReporter) PollCluster(context.Context) api.Cluster { return s.Cluster() }

// WatchCluster returns a channel that receives the result of Cluster several times per second.
func (s *statusReporter) WatchCluster(ctx context.Context) <-chan *api.Cluster {
	ch := s.watchers.Subscribe(ctx, 1)
	s.publishView()
	return ch
}

// Leaders returns the leaders that this replica has observed since it started.
func (s *statusReporter) Leaders() api.Leaders {
	return s.fullNode.Leaders.Leaders(s.cfg.ID, time.Now())
}

// publishStaleViews calls [statusReporter.publishView] periodically while no processor responds, until ctx is canceled.
// Otherwise the leader history would keep extending the last term, and the cluster watchers would receive nothing.
func (s *statusReporter) publishStaleViews(ctx context.Context) {
	for range wait.Ticks(ctx, staleViewInterval, nil) {
		if time.Since(s.upstream.view().at) > maxViewAge {
			s.publishView()
		}
	}
}

// publishView updates the leader history, the health monitor and the cluster watchers from the latest view. If that
// view is stale, the leader's term ends at the time when the view arrived.
func (s *statusReporter) publishView() {
	s.publishMu.Lock()
	defer s.publishMu.Unlock()
	v := s.upstream.view()
	stale := time.Since(v.at) > maxViewAge
	if stale {
		s.fullNode.Leaders.Record("", core.Term(v.Term), v.at)
	} else {
		s.fullNode.Leaders.Record(v.Leader, core.Term(v.Term), v.at)
		for _, m := range v.Members {
			s.fullNode.Leaders.ApplyReport(&m.NodeReport, v.at.Add(-time.Duration(m.ReportAgeMs)*time.Millisecond))
		}
	}
	if _, cutOff := health.FindProblem(s.fullNode.Monitor.Problems(), api.ReasonIsolated); cutOff && !stale {
		s.fullNode.Monitor.CheckNow()
	}
	if s.watchers.Active() {
		c := s.Cluster()
		s.watchers.PublishLatest(&c)
	}
}
