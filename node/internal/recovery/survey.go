package recovery

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// This file discovers the other nodes on behalf of Start, and decides whether their cluster is really gone
// (internals/recovery.md F1).

// listenDuration is how long Start waits to be contacted by nodes that it does not know. A node without a leader
// contacts all known addresses once per watchInterval, but its previous attempt may still be waiting to connect. The
// same goes for the reports of a replica.
const listenDuration = max(2*watchInterval+dialTimeout, cluster.ReportInterval+2*cluster.ReportTimeout)

// maxCallers limits how many nodes Start discovers from incoming requests, because an attacker with a processor key
// can invent any number of nodes.
const maxCallers = 64

// callerCollector collects the nodes that contact this node while Start is listening. It does not send them a status: a
// node that is running Start must appear unresponsive, so that two concurrent recoveries both refuse to proceed.
type callerCollector struct {
	agent *Agent
	// authenticatedOnly ignores callers that present a root-key grant but no valid processor key. Anyone can replay a
	// grant, so the operator needs this option to stop an outsider from blocking the recovery.
	authenticatedOnly bool

	mu    sync.Mutex
	nodes membership.StoredPeers // only the IDs and peer addresses are set
}

// ServeConn implements peer.ConnServer.
func (c *callerCollector) ServeConn(_ context.Context, conn net.Conn, secret block.Key) {
	authenticated := c.agent.client.isAuthenticated(secret)
	from := io.LimitReader(conn, maxBriefBytes)
	if authenticated {
		from = conn
	}
	var q request
	if readMessage(from, &q) != nil {
		return
	}
	// A node that has accepted a later root-key grant may no longer share a processor key with this node, so accept
	// the grant as proof instead.
	if s := q.Status; s != nil && (authenticated || !c.authenticatedOnly && c.agent.hasNewerRootGrant(s)) {
		c.add(s.Node)
	}
	// if this fails, the client reports the missing response
	_ = writeMessage(conn, response{Error: "`recover start` is running on that node"})
}

func (c *callerCollector) add(n Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.nodes.Find(n.ID)
	if !known && len(c.nodes.Peers) < maxCallers && max(len(n.ID), len(n.PeerAddr)) <= peerapi.MaxAddrBytes {
		c.nodes.Peers = append(c.nodes.Peers, membership.StoredPeer{ID: n.ID, Peer: n.PeerAddr})
	}
}

// awaitCallers listens on the peer port for a few seconds, and returns the nodes that contact it. They may have become
// members while this node was down, and may hold the latest blocks. Meanwhile, it collects the replicas' reports.
func (a *Agent) awaitCallers(ctx context.Context, o *Options, replicas *cluster.ReplicaTracker,
) (membership.StoredPeers, error) {
	if !o.Force.Replica && !o.isRollback() {
		stop, err := a.cfg.listenForReplicas(ctx, replicas)
		if err != nil {
			return membership.StoredPeers{}, err
		}
		defer stop()
	}
	found := &callerCollector{agent: a, authenticatedOnly: o.Force.Listener}
	cfg := a.cfg.Peer
	cfg.Peers = []peer.Peer{cfg.Self()}
	cfg.Shared = a.client.protocol.WithServer(found)
	link, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // it runs until Close
	if err != nil {
		return membership.StoredPeers{}, fmt.Errorf("peer link: %w", err)
	}
	link.Start()
	wait.Sleep(ctx, listenDuration)
	err = link.Close()
	found.mu.Lock()
	defer found.mu.Unlock()
	return found.nodes, err
}

// statusesOf returns the full statuses in replies, skipping failed requests and brief statuses.
func statusesOf(replies []Reply) (all []*NodeStatus) {
	for _, r := range replies {
		if r.Status != nil {
			all = append(all, r.Status)
		}
	}
	return all
}

const (
	// stepDownTimeouts is the number of election timeouts after which nodes that have lost their majority no longer
	// report a leader.
	stepDownTimeouts = 8
	// pollInterval is the interval at which awaitStepDown polls the nodes.
	pollInterval = 250 * time.Millisecond
)

// awaitStepDown polls all nodes until none of them reports a leader, or until a leader without a majority would have
// stepped down, and returns the last replies. The wait is needed because survivors keep reporting their leader for a
// moment after the majority is lost.
func (a *Agent) awaitStepDown(ctx context.Context, own *NodeStatus) []Reply {
	end := time.Now().Add(stepDownTimeouts * a.cfg.MinElection)
	for {
		late := time.Now().After(end)
		replies := a.client.queryAll(ctx, own)
		led := slices.ContainsFunc(replies, func(r Reply) bool {
			return r.anyStatus() != nil && r.anyStatus().Leader != ""
		})
		if late || !led || !wait.Sleep(ctx, pollInterval) {
			return replies
		}
	}
}

// checkNoLiveCluster returns ErrRefused if the replies show that another cluster may still commit blocks
// (internals/recovery.md F1).
func (a *Agent) checkNoLiveCluster(replies []Reply, o *Options) error {
	clusters := map[block.Hash][]*NodeStatus{}
	for _, r := range replies {
		if s := r.anyStatus(); s != nil && s.Leader != "" && (!s.unauthenticated || a.hasNewerRootGrant(s)) {
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster that has a leader, %.64q; a node with an empty "+
				"data directory joins that cluster by itself", ErrRefused, s.ID, r.Addr, s.Leader)
		}
		if s := r.Status; s != nil {
			clusters[s.Cluster] = append(clusters[s.Cluster], s)
		}
	}
	// The other nodes keep running during the recovery, so a majority of voters could elect a leader right after
	// responding that they have none.
	mayVote := func(s *NodeStatus) bool { return !s.Halted && len(s.Problems) == 0 }
	for _, r := range replies {
		switch s := r.Status; {
		case s != nil && hasMajority(clusters[s.Cluster], mayVote):
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster in which a majority of the voters is running: "+
				"run `status` there", ErrRefused, s.ID, r.Addr)
		case s != nil || !r.Listening || r.former || o.Force.Listener:
		case r.brief == nil:
			return fmt.Errorf("%w: a process is listening at %s but does not respond (%s): stop that process (see "+
				"operating/troubleshooting.md#refused-commands)",
				ErrRefused, r.Addr, r.Error)
		case !slices.Contains(o.Lost, r.brief.ID):
			return fmt.Errorf("%w: cannot inspect the chain of %.64q at %s, because %s: if that machine is yours "+
				"and was never compromised, give it the current processor key, as described in "+
				"operating/troubleshooting.md#a-recovery-does-not-finish",
				ErrRefused, r.brief.ID, r.Addr, r.Error)
		}
	}
	return nil
}
