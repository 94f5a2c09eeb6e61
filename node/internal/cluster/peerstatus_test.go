package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// statusPeer is a fake peer that implements only PeerStatus.
type statusPeer struct {
	peerapi.Service
	status api.NodeReport
}

func (p statusPeer) PeerStatus() api.NodeReport { return p.status }

// statusNode is a fake node1. Its Members method reports node2 as alternately down and alive.
type statusNode struct{ alive bool }

func (*statusNode) PeerStatus() api.NodeReport {
	return api.NodeReport{State: api.StateFollower, Height: 95}
}

func (*statusNode) Status() api.Status {
	return api.Status{
		ID: "node1", State: api.StateFollower, Leader: "node2", Height: 95,
		Members: []api.Member{{ID: "node4"}, {ID: "node3"}, {ID: "node2"}, {ID: "node1"}},
	}
}

// statusElection is the election of a statusNode.
type statusElection struct{ *statusNode }

func (statusElection) Status() core.Status { return core.Status{} }

func (s *statusNode) Members() []driver.Member { // only called by Run
	s.alive = !s.alive
	return []driver.Member{{ID: "node2", Alive: s.alive}}
}

type fixedChain struct{ st *statemachine.State }

func (c fixedChain) State() *statemachine.State { return c.st }

// newChain returns a chain that has only its genesis block.
func newChain(t *testing.T) fixedChain {
	t.Helper()
	ex, err := statemachine.New(&chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: chain.PublicKey(clustertest.Key(1))},
	}, chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	_, st, err := ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	return fixedChain{st}
}

// TestPeerStatus checks the cluster status that node1 assembles. node1 is at height 95, the leader node2 is at 100,
// node3 is at 90, and node4 does not respond.
func TestPeerStatus(t *testing.T) {
	var link clustertest.Link
	link.Set("node2", statusPeer{status: api.NodeReport{State: api.StateLeader, Height: 100}})
	link.Set("node3", statusPeer{status: api.NodeReport{State: api.StateFollower, Height: 90}})
	events := make(chan api.Event, 10)
	self := &statusNode{alive: true}
	p := NewStatusPoller(StatusConfig{
		Clocks: NewClockMonitor(ClockMonitorConfig{}), Leaders: NewLeaderLog(time.Now()),
		Self: self, Election: statusElection{self}, Chain: newChain(t),
		View: clustertest.View(&replication.View{Leader: "node2"}), Lease: 200 * time.Millisecond,
		Events: clustertest.Publisher(func(e api.Event) {
			select {
			case events <- e:
			default:
			}
		}),
	}, NewReports(), link.Client())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.Run(ctx)
	}()
	lags := map[string]block.Height{"node1": 5, "node2": 0, "node3": 10, "node4": 0}
	complete := false
	for c := range p.WatchCluster(ctx) {
		if complete = len(c.Members) == 4 && c.LeaseFullMs == 200; !complete {
			t.Fatalf("%+v", c)
		}
		for _, m := range c.Members {
			complete = complete && m.Lag == lags[m.ID] && (m.ReportAgeMs >= 0) == (m.ID != "node4")
		}
		if complete {
			break
		}
	}
	if !complete {
		t.Error("the status of the cluster was never complete")
	}
	if a, b := p.Report("node3"), p.Report("node4"); a.Height != 90 || b.Height != 0 {
		t.Errorf("heights %d and %d", a.Height, b.Height)
	}
	if e := <-events; e.Member == nil || e.Member.ID != "node2" || e.Member.Change != "alive" {
		t.Errorf("%+v, want that node2 answers again", e.Member)
	}
	cancel()
	<-done
	for range p.WatchCluster(t.Context()) { // already closed, because Run has returned
	}
}
