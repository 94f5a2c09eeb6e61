package node

import (
	"context"
	"encoding/hex"
	"errors"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/catchup"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/repair"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/statesync"
	"github.com/baton-ha/baton/raftify/core"
)

// repairParts repair damaged data, and bring this node to where the others are.
type repairParts struct {
	repairer  *repair.Repairer
	scrubber  *repair.Scrubber
	history   *repair.History
	installer *catchup.Installer
	backfill  *catchup.Backfill
	oldEvents *catchup.OldEvents
	members   *statesync.Members
	oldBlocks *statesync.Client // see connectOldBlocks
}

// newRepairer is called before the stored state is restored, which may need it.
func (n *Node) newRepairer() *repair.Repairer {
	return repair.New(repair.Config{
		Store: n.store, Key: n.cfg.ProcessorKey, Signer: n.signer[:], Logger: n.log,
		Genesis: func() (*block.Block, error) {
			b, _, err := n.ex.Genesis(nil)
			if errors.Is(err, chain.ErrNoCode) {
				return n.askGenesis()
			}
			return b, err
		},
		Final: func(h block.Height) (block.Final, error) { return n.finals.Final(h) },
		SignedHeight: func() block.Height {
			if n.finals == nil {
				return 0
			}
			return n.finals.Stored()
		},
		Fetch: func(ctx context.Context, h block.Height) (block.Final, error) {
			return n.oldBlocks.UrgentBlock(ctx, h)
		},
		StateLost: func(cause error) { n.stateLost <- errors.Join(ErrStateDamaged, cause) },
	})
}

// connectOldBlocks makes the client for old blocks. It asks the peers that are connected at the moment, and
// sync.sources. The client for states is another one: a transfer must remember peers that are away for a while.
func (n *Node) connectOldBlocks(link *peer.Link, genesis block.Hash) *statesync.Members {
	members := statesync.NewMembers(link.Dial)
	n.oldBlocks = n.newSyncClient(genesis, func() []statesync.Peer {
		return append(members.Peers(link.Connected()), statesync.Sources(n.cfg.Sync.Sources)...)
	})
	return members
}

func (n *Node) newSyncClient(genesis block.Hash, peers func() []statesync.Peer) *statesync.Client {
	cfg := statesync.ClientConfig{
		ChainID: n.cfg.Genesis.ChainID, Genesis: genesis, Cluster: n.clusterName, Key: n.signer[:],
		Trusted: n.cfg.Sync.Pin, Peers: peers,
		Logger: n.log.With().Str("part", "sync").Logger(),
	}
	if network := n.cfg.Machine.Net; network != nil {
		cfg.Dial = network.DialContext
	}
	return statesync.NewClient(cfg)
}

// clusterName returns the id of this node's cluster in hex, "" while it belongs to none.
func (n *Node) clusterName() string {
	if n.raft == nil {
		return "" // before the start
	}
	id := n.raft.Status().ClusterID
	if id == (core.ClusterID{}) {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// makeRepairParts makes the parts that need the final chain and the peer link.
func (n *Node) makeRepairParts() {
	genesis := n.finals.Genesis().Hash()
	n.members = n.connectOldBlocks(n.link, genesis)
	n.scrubber = repair.NewScrubber(n.cfg.Scrub, n.repairer, genesis, n.engine.HoldStates)
	n.history = repair.NewHistory(n.historyConfig(), n.repairer)
	n.installer = catchup.NewInstaller(n.cfg.Sync, n.installerDeps())
	n.backfill = catchup.NewBackfill(catchup.BackfillConfig{
		Store: n.store, Fetch: n.oldBlocks.MemberBlocks,
		Lowest:  func() block.Height { return n.cfg.Retention.LowestBlock(n.finals.Height()) },
		Damaged: n.repairer.Report, Fail: n.fail, Logger: n.log,
	})
	n.oldEvents = &catchup.OldEvents{
		Store: n.store, Newest: func() (block.Height, block.Hash, error) { return n.finals.State().NewestEvents() },
		Members: n.otherMembers, Ask: n.client.EventsBelow, Damaged: n.repairer.Report, Logger: n.log,
	}
}

func (n *Node) historyConfig() repair.HistoryConfig {
	return repair.HistoryConfig{
		Height: n.finals.Height, Receipt: n.finals.Receipt, Others: n.otherMembers, AskReceipt: n.client.Receipt,
		Fetch:  n.oldBlocks.Block,
		Events: n.finals.Events, AskEvents: n.client.Events,
	}
}

func (n *Node) otherMembers() []string {
	var ids []string
	for _, m := range n.raft.Status().Cfg.Members {
		if id := string(m.ID); id != n.cfg.ID {
			ids = append(ids, id)
		}
	}
	return ids
}

func (n *Node) installerDeps() catchup.Deps {
	return catchup.Deps{
		Store: n.store, Members: n.client, CheckpointEvery: n.cfg.Limits.CheckpointEvery,
		States: n.newSyncClient(n.finals.Genesis().Hash(), n.syncPeers),
		Height: n.finals.Height, HighestPeer: n.highestPeer, View: n.loop.view.Load,
		AwaitElected: func(ctx context.Context) bool {
			elected := n.loop.view.Wait(ctx, func(v *replication.View) bool { return v.Role == core.RoleLeader })
			return elected && !n.mutant.broken(syncWhileLeading)
		},
		AwaitFollower: func(ctx context.Context) bool {
			return n.loop.view.Wait(ctx, func(v *replication.View) bool { return mayAwait(v.Role) })
		},
		PauseFetch: n.loop.pauseFetch, CommitTerm: n.loop.commitTerm, HasCode: n.ex.HasCode,
		Observes: func() bool {
			return n.ex.Observes(n.finals.State())
		}, Install: n.installSnapshot, Fail: n.fail, Logger: n.log,
	}
}

// syncPeers returns the other members, connected or not, and sync.sources.
func (n *Node) syncPeers() []statesync.Peer {
	var ids []string
	for _, p := range n.peers.Allowed() {
		if p.ID != n.cfg.ID {
			ids = append(ids, p.ID)
		}
	}
	return append(n.members.Peers(ids), statesync.Sources(n.cfg.Sync.Sources)...)
}

// highestPeer returns the greatest final height that any other node is known to have.
func (n *Node) highestPeer() block.Height {
	h := n.loop.view.Load().LeaderHeight
	for _, p := range n.peers.Allowed() {
		h = max(h, n.peerStatus.Report(p.ID).Height)
	}
	return h
}

// installSnapshot installs a state that is stored. A node that cannot sign on that state stops.
func (n *Node) installSnapshot(ctx context.Context, s *blockstore.SnapshotInstall) error {
	snapshot, err := n.engine.OpenSnapshot(s)
	if errors.Is(err, execution.ErrWrongKey) {
		n.fail(err)
	}
	if err != nil {
		return err
	}
	return n.engine.InstallSnapshot(ctx, snapshot)
}

// CheckExecuted returns nil if this node has computed its final state of a height itself, see catchup.CheckExecuted.
func (n *Node) CheckExecuted(h block.Height) error {
	return catchup.CheckExecuted(n.store, n.cfg.Sync.Pin, h)
}
