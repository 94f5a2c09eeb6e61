package processor

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config configures a Node. Start from DefaultConfig. A new chain also needs [Config.PermitBootstrap].
type Config struct {
	// Config contains the fields shared with replicas: ID, DataDir, Genesis, Apps, Logger and settings.Sections.
	fullnode.Config

	// MetaDir stores rotated processor keys and the marker file that detects a stale copy of DataDir. If it is empty,
	// neither is stored.
	MetaDir string
	// AppSection and AppKey are used by a [chain.Worker] or a [chain.Loader]. AppSection is the application's section
	// of the config file, which the node does not interpret. AppKey signs the application's own transactions. Both may
	// be nil.
	AppSection json.RawMessage
	AppKey     ed25519.PrivateKey
	// ProcessorKey signs blocks. It is either the key in the genesis file or a key from a later rotation, in which
	// case ProcessorKeyFrom is the first height that it signs. Rotated keys are stored in MetaDir.
	ProcessorKey     ed25519.PrivateKey
	ProcessorKeyFrom block.Height
	// ChainStarted records that the chain has been bootstrapped. The node then only joins an existing cluster.
	ChainStarted bool
	// BootstrapDelay is how long the node runs before it uses a permission to bootstrap. It gives the members of an
	// existing cluster time to contact the node, even if Peers does not list them.
	BootstrapDelay time.Duration
	// NodeKey authenticates this node to its peers.
	NodeKey ed25519.PrivateKey
	// Peers lists the nodes with which the cluster is bootstrapped or first contacted. If this node is missing, New
	// adds it with the address Listen.
	Peers []peer.Peer
	// Listen is the host:port on which the node accepts connections from other members. It defaults to this node's
	// address in Peers. A node that runs alone may use port 0 to pick a free port.
	Listen string
	// Election configures leader election and membership. A node that runs alone must set MaxVoters to 1.
	Election config.Election
	// Health is an optional check of whether the application is able to work on this node. It is called twice per
	// second, never concurrently. If it returns an error or takes longer than two seconds, the node transfers
	// leadership to a healthy node, if there is one, and is the last to campaign in elections. Nothing else is
	// affected.
	Health func(ctx context.Context) error
	// LeadLast makes the node vote as usual, but lead only while no other healthy node can. Set it on a small or
	// distant machine.
	LeadLast bool
	// BackedUp declares that `baton backup` runs regularly. The node then does not prune blocks that have not been
	// backed up yet, and warns when the latest backup is too old. See SetBackedUp.
	BackedUp bool
	// BackupRecipient is the backup.recipient setting. The node uses it only to report its hash to `baton doctor`.
	BackupRecipient string
	// Trace records the messages, writes, decisions, signatures and leases of this node for a checker. It is nil in
	// production.
	Trace *trace.Writer

	pollAfter    time.Duration          // see submit.Config
	backpressure execution.Backpressure // overridden only in tests
	fds          fdBudget               // set by [Config.applyFDLimit]
}

// DefaultConfig returns a Config without an id, directories, genesis, keys and addresses.
func DefaultConfig() Config {
	return Config{Config: fullnode.DefaultConfig(), Election: settings.DefaultElection()}
}

// applyMachine fills in the defaults of c.Machine. The network may stay nil, because each component has its own
// options for real connections.
func (c *Config) applyMachine() {
	c.Machines = c.PeerLink().Hosts()
	c.Machine.Disk = c.disk()
	if c.Machine.Clock == nil {
		c.Machine.Clock = driver.SystemClock()
	}
}

// PeerLink returns the settings of the node's peer link.
func (c Config) PeerLink() peer.Config {
	link := peer.DefaultConfig()
	link.ID = c.ID
	link.Key = c.NodeKey
	link.Peers = c.Peers
	link.Listen = cmp.Or(c.Listen, link.Self().Addr)
	// After an outage, a connection stays silent until TCP's next retransmission, whose delay has grown with the
	// outage. Replace such connections early enough for commits to resume within ten election timeouts (I14).
	link.IdleTimeout = max(link.IdleTimeout, 5*c.Election.Timeout.Std())
	link.QueueFrames = c.Limits.PeerQueue
	link.MaxConns = cmp.Or(c.fds.peers, link.MaxConns)
	link.MaxHandshakes = cmp.Or(c.fds.unauthenticated, link.MaxHandshakes)
	if network := c.Machine.Net; network != nil {
		link.Net = network
	}
	if draw := c.Machine.Rand; draw != nil {
		link.Rand = func(n int) int { return int(draw(int64(n))) }
	}
	return link
}

// KeyRing returns the settings of the node's processor keys, for [keyring.Open].
func (c Config) KeyRing() keyring.Config {
	c.applyMachine()
	return keyring.Config{
		Key: c.ProcessorKey, From: c.ProcessorKeyFrom, Disk: c.Machine.Disk, Dir: c.MetaDir, ID: c.ID,
		NodeKey: c.NodeKey,
	}
}

// electionPeers returns the ids and addresses of peers.
func electionPeers(peers []peer.Peer) []core.Peer {
	var out []core.Peer
	for _, p := range peers {
		out = append(out, core.Peer{ID: core.NodeID(p.ID), Addr: p.Addr})
	}
	return out
}

// maxVoters returns Election.MaxVoters, or its default.
func (c *Config) maxVoters() int { return c.Election.WithDefaults(len(c.Peers)).MaxVoters }

// addSelfToPeers adds this node to its own peer list if it is missing, because the initial cluster configuration takes
// its node keys from that list.
func (c *Config) addSelfToPeers() {
	if link := c.PeerLink(); link.Self().ID == "" && len(c.NodeKey) == ed25519.PrivateKeySize {
		self := peer.Peer{ID: c.ID, Addr: c.Listen, PublicKey: config.PublicKey(c.NodeKey)}
		c.Peers = append(slices.Clone(c.Peers), self)
	}
}

// PeersFile returns the file in MetaDir that stores the keys and addresses of the node's latest configuration.
func (c *Config) PeersFile() membership.PeersFile {
	return membership.PeersFile{Disk: c.disk(), Dir: c.MetaDir, ID: c.ID}
}

// fdBudget is the number of file descriptors that each component of the node may use.
type fdBudget struct {
	fullnode.FDLimits
	peers           int // incoming connections on the peer port, except for the election's
	unauthenticated int // the subset of peer connections that have not authenticated yet
	election        int // the election's connections, in both directions
	clients         int // API connections
}

const (
	// reservedFDs is the number of file descriptors reserved for everything else: logs, probes, the admin socket,
	// outgoing connections, and files that the database is writing.
	reservedFDs = 512
	// linkConnsPerPeer is the number of connections that each peer opens for the peer link.
	linkConnsPerPeer = 2
	// minClientConns is the minimum number of API connections that the file limit must allow for the node to start.
	minClientConns = 16
)

// budgetFDs divides the process's file descriptors among the components. If the limit is low, the API gets whatever
// remains after the fixed shares of the other components.
func budgetFDs(all int, cfg *Config) (fdBudget, error) {
	link := peer.DefaultConfig()
	nodes := max(len(cfg.Peers), cfg.maxVoters())
	f := fdBudget{FDLimits: fullnode.NewFDLimits(all), election: driver.FDsPerPeer * (nodes - 1)}
	// When this node starts, all of its peers connect at the same moment.
	startup := (driver.HandshakesPerPeer + linkConnsPerPeer) * (nodes - 1)
	f.unauthenticated = max(min(link.MaxHandshakes, all/32), startup, 1)
	authenticated := min(link.MaxConns-link.MaxHandshakes, all/8-f.unauthenticated)
	f.peers = f.unauthenticated + max(authenticated, linkConnsPerPeer*nodes)
	f.clients = min(cfg.Limits.Connections, all-f.Store-f.peers-f.election-f.Readers-min(reservedFDs, all/4))
	if f.clients < min(minClientConns, cfg.Limits.Connections) {
		return f, fmt.Errorf(
			"the open file limit of %d is too low for a node: raise it to at least 4096 (ulimit -n, or LimitNOFILE= "+
				"in the systemd unit)", all)
	}
	return f, nil
}

// applyFDLimit lowers the configured connection limits so that they fit within the process's open file limit.
func (c *Config) applyFDLimit() (fullnode.FDLimits, error) {
	limit, err := fullnode.FileLimit()
	if err != nil {
		return fullnode.FDLimits{}, err
	}
	files, err := budgetFDs(limit, c)
	if err != nil {
		return fullnode.FDLimits{}, err
	}
	if files.clients < c.Limits.Connections {
		c.Logger.Warn().Int("limit", limit).Int("connections", files.clients).Int("configured", c.Limits.Connections).
			Msg("the open file limit allows fewer API connections than limits.connections")
	}
	c.Limits.Connections = files.clients
	c.fds = files
	return files.FDLimits, nil
}

// Validate checks the settings of a processor, and returns all problems joined into one error.
func (c *Config) Validate() error {
	p := settings.Problems{c.Config.Validate()}
	c.Retention.CheckProcessor(&p)
	c.Election.Check(&p, len(c.Peers))
	return errors.Join(p...)
}
