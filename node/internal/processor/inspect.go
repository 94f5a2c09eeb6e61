package processor

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/cluster/timeline"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// inspector collects the diagnostics that commands such as `baton doctor` request.
type inspector struct {
	cfg      *Config
	fullNode *fullnode.Node
	raft     *driver.Node
	client   *peerapi.Client
	peers    *membership.PeerList
	poller   *cluster.StatusPoller
	prober   *cluster.Prober
	clocks   *cluster.ClockMonitor
	timeline *timeline.Log

	backupKey atomic.Pointer[string] // see [Node.SetBackupRecipient]
}

// Inspect implements [server.Inspector].
func (in *inspector) Inspect(ctx context.Context, topic adminapi.Topic) []adminapi.Inspection {
	return cluster.Inspect(ctx, in.inspectNode, in.peers.Allowed(), topic)
}

// inspectNode queries this node directly, and all other nodes over the peer link.
func (in *inspector) inspectNode(ctx context.Context, id string, topic adminapi.Topic) (json.RawMessage, error) {
	if id != in.cfg.ID {
		return in.client.Inspect(ctx, id, topic)
	}
	resp, err := in.inspectLocal(ctx, topic)
	if err != nil {
		return nil, err
	}
	return json.Marshal(resp)
}

// inspectLocal returns this node's own response on a topic.
func (in *inspector) inspectLocal(ctx context.Context, topic adminapi.Topic) (any, error) {
	switch topic {
	case adminapi.TopicCluster:
		return in.poller.PollCluster(ctx), nil
	case adminapi.TopicTimeline:
		return in.timeline.Entries(), nil
	case adminapi.TopicDiagnostics:
		return in.diagnostics(ctx), nil
	case adminapi.TopicSettings:
		return in.settings(), nil
	case adminapi.TopicReplicas:
		return in.fullNode.Replicas.List(), nil
	}
	return nil, fmt.Errorf("this binary does not support the inspection topic %.32q", topic)
}

func (in *inspector) diagnostics(ctx context.Context) adminapi.Diagnostics {
	c := adminapi.Diagnostics{
		Paths: in.prober.ProbePaths(ctx), ElectionTimeoutMs: in.cfg.Election.Timing().MinElection.Milliseconds(),
	}
	c.BackupKey = *in.backupKey.Load()
	health.MeasureFsync(in.cfg.Machine.Disk, in.cfg.DataDir, &c)
	if offset, known := in.clocks.Offset(); known && in.raft.Status().Cfg.Version.Ver > 0 {
		c.ClockOffsetMs = new(offset.Milliseconds())
		voter, difference := in.clocks.Dispute(adminapi.ClockOffsetWarning)
		c.DisputedBy, c.DisputedMs = voter, difference.Milliseconds()
	}
	return c
}

func (in *inspector) settings() adminapi.Settings {
	s := in.cfg.Settings()
	s.Genesis = in.fullNode.Final.Genesis().Hash()
	s.Tokens = in.fullNode.Backend.Tokens().Fingerprint()
	clear(s.Peers)
	for _, p := range in.peers.Allowed() {
		s.Peers[p.ID] = hex.EncodeToString(p.PublicKey)
	}
	return s
}

// Settings returns the settings that must be consistent across all nodes. The genesis hash is left unset.
func (c *Config) Settings() adminapi.Settings {
	s := adminapi.Settings{
		ElectionTimeoutMs: c.Election.Timeout.Std().Milliseconds(),
		DemoteAfterMs:     c.Election.DemoteAfter.Std().Milliseconds(),
		Peers:             map[string]string{},
	}
	s.AppSection = len(c.AppSection) > 0
	s.Tokens = c.API.ValidTokens.Fingerprint()
	for _, p := range c.Peers {
		s.Peers[p.ID] = hex.EncodeToString(p.PublicKey)
	}
	return s
}

// connectTimeout is how long InspectPeers waits for its first connection attempt to each peer to succeed or fail,
// including the DNS lookup.
const connectTimeout = 30 * time.Second

// noopCounter is a no-op counter.
type noopCounter struct{}

func (noopCounter) Inc() {}

// Error strings that can appear in the results of [Config.InspectPeers].
const (
	NotRunning = "the node is not running"          // reported for the local node
	KeyRefused = "the peer rejects this node's key" // for a peer that does not admit this node
)

// InspectPeers is like [server.Inspector.Inspect], but for a node that is not running. It connects to the peers with
// the node's key.
func (c *Config) InspectPeers(ctx context.Context, topic adminapi.Topic) ([]adminapi.Inspection, error) {
	cfg := c.PeerLink()
	// Make sure that the node really is stopped. Connecting with its key would displace its own connections.
	for _, addr := range slices.Compact([]string{cfg.Listen, cfg.Self().Addr}) {
		if conn, err := netutil.Dial(ctx, new(net.Dialer).DialContext, "tcp", addr, time.Second); err == nil {
			return nil, errors.Join(fmt.Errorf("a process is listening on %s, but there is no admin socket in %s: "+
				"check whether %s is still starting or uses a different data directory", addr,
				c.DataDir, cfg.ID), conn.Close())
		}
	}
	cfg.Net = cfg.Network(ctx) // keep dialing from the real listen address
	cfg.Listen = "127.0.0.1:0"
	link, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // it runs until Close
	if err != nil {
		return nil, err
	}
	defer link.Close() //nolint:errcheck // only used for requests
	link.Start()
	dialling := func(p peer.Peer) bool {
		failure, _ := link.LastDialError(p.ID)
		return p.ID != cfg.ID && failure == "" && !slices.Contains(link.Connected(), p.ID)
	}
	limit, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	for waits := true; waits; {
		waits = slices.ContainsFunc(cfg.Peers, dialling) && wait.Sleep(limit, 10*time.Millisecond)
	}
	all := cluster.Inspect(ctx, peerapi.NewClient(link, nil, noopCounter{}).Inspect, cfg.Peers, topic)
	for i, a := range all {
		switch failure, refused := link.LastDialError(a.ID); {
		case a.ID == cfg.ID:
			all[i].Error = NotRunning
		case refused:
			all[i].Error = KeyRefused
		case failure != "" && a.Error != "":
			all[i].Error = failure
		}
	}
	return all, nil
}
