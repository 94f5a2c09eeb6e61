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
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/wait"
)

// This file finds the other nodes for Start, and decides whether their cluster is gone (PROTOCOL F1).

// listenFor is how long Start waits for nodes that it does not know. Each node without a leader calls all addresses
// that it knows once in watchEvery, and its last attempt may still wait for its connection.
const listenFor = 2*watchEvery + dialTimeout

// maxCallers bounds the nodes that Start learns of by their calls. The holder of a processor key can invent any number.
const maxCallers = 64

// callers collects the nodes that call. It gives them no status: a node on which Start runs must count as silent, so
// that two commands at once refuse each other.
type callers struct {
	agent *Agent
	// provenOnly ignores callers that show only a grant of the root keys. The operator needs that against a stranger,
	// because everybody can repeat a grant.
	provenOnly bool

	mu    sync.Mutex
	nodes cluster.StoredPeers // with ids and peer addresses only
}

// ServeConn implements peer.ConnServer.
func (c *callers) ServeConn(_ context.Context, conn net.Conn, secret block.Key) {
	proven := c.agent.client.proves(secret)
	from := io.LimitReader(conn, maxBriefBytes)
	if proven {
		from = conn
	}
	var q request
	if readMessage(from, &q) != nil {
		return
	}
	// A node that has followed a grant of the root keys may share no key with this one any more. The grant counts then.
	if s := q.Status; s != nil && (proven || !c.provenOnly && c.agent.outranks(s)) {
		c.add(s.Node)
	}
	_ = writeMessage(conn, answer{Error: "`recover start` runs there"}) // the other side reports a missing answer
}

func (c *callers) add(n Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.nodes.Find(n.ID)
	if !known && len(c.nodes.Peers) < maxCallers && max(len(n.ID), len(n.PeerAddr)) <= peerapi.MaxAddrBytes {
		c.nodes.Peers = append(c.nodes.Peers, cluster.StoredPeer{ID: n.ID, Peer: n.PeerAddr})
	}
}

// awaitCallers listens on the peer port, and returns the nodes that call meanwhile. This node may have been down while
// they became members, and they may have the newest blocks.
func (a *Agent) awaitCallers(ctx context.Context, o *Options) (cluster.StoredPeers, error) {
	found := &callers{agent: a, provenOnly: o.Force.Listener}
	cfg := a.cfg.Peer
	cfg.Peers = []peer.Peer{cfg.Self()}
	cfg.Shared = a.client.protocol.ServedBy(found)
	link, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // it runs until Close
	if err != nil {
		return cluster.StoredPeers{}, fmt.Errorf("peer link: %w", err)
	}
	link.Start()
	wait.Sleep(ctx, listenFor)
	err = link.Close()
	found.mu.Lock()
	defer found.mu.Unlock()
	return found.nodes, err
}

// statusesOf returns the whole statuses among some replies.
func statusesOf(replies []Reply) (all []*NodeStatus) {
	for _, r := range replies {
		if r.Status != nil {
			all = append(all, r.Status)
		}
	}
	return all
}

const (
	// stepDownTimeouts is the number of election timeouts after which the nodes of a minority name no leader any more.
	stepDownTimeouts = 8
	// askEvery is the pause between two rounds of awaitStepDown.
	askEvery = 250 * time.Millisecond
)

// awaitStepDown asks all nodes until none names a leader, or until the leader has outlasted a loss of its majority. The
// survivors name their leader for a moment after that loss.
func (a *Agent) awaitStepDown(ctx context.Context, own *NodeStatus) []Reply {
	end := time.Now().Add(stepDownTimeouts * a.cfg.MinElection)
	for {
		late := time.Now().After(end)
		replies := a.client.askAll(ctx, own)
		led := slices.ContainsFunc(replies, func(r Reply) bool { return r.heard() != nil && r.heard().Leader != "" })
		if late || !led || !wait.Sleep(ctx, askEvery) {
			return replies
		}
	}
}

// refuseLiving returns ErrRefused if the replies show that another cluster may still commit blocks (PROTOCOL F1).
func (a *Agent) refuseLiving(replies []Reply, o *Options) error {
	clusters := map[block.Hash][]*NodeStatus{}
	for _, r := range replies {
		if s := r.heard(); s != nil && s.Leader != "" && (!s.unproven || a.outranks(s)) {
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster that has a leader, %.64q; a node with an empty "+
				"data directory joins that cluster by itself", ErrRefused, s.ID, r.Addr, s.Leader)
		}
		if s := r.Status; s != nil {
			clusters[s.Cluster] = append(clusters[s.Cluster], s)
		}
	}
	// The other nodes keep running. So a majority of them may elect a leader right after it has answered.
	mayVote := func(s *NodeStatus) bool { return !s.Halted && len(s.Problems) == 0 }
	for _, r := range replies {
		switch s := r.Status; {
		case s != nil && majority(clusters[s.Cluster], mayVote):
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster with a majority of voters that run, so it can "+
				"elect a leader without this node: see `status` there", ErrRefused, s.ID, r.Addr)
		case s != nil || !r.Listens || o.Force.Listener:
		case r.brief == nil:
			return fmt.Errorf("%w: something listens at %s and does not answer (%s): it may be a paused node; stop "+
				"it, or use `--force listener` if it is no node of this chain", ErrRefused, r.Addr, r.Error)
		case !slices.Contains(o.Lost, r.brief.ID):
			return fmt.Errorf("%w: %.64q at %s does not show its chain, because %s; if it has no data, you may "+
				"name it in --lost instead, and add it afterwards with `member add`",
				ErrRefused, r.brief.ID, r.Addr, r.Error)
		}
	}
	return nil
}
