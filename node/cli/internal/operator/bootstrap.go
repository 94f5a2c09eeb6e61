package operator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// bootstrapWait is how long Bootstrap waits for nodes that are starting, and then for their cluster to form.
const bootstrapWait = 10 * time.Second

// BootstrapResult is the result of [Node.Bootstrap].
type BootstrapResult struct {
	ChainID string `json:"chain_id"`
	// Nodes are the initial members.
	Nodes []string `json:"nodes"`
	// Changed is false if the cluster already exists.
	Changed bool `json:"changed"`
	// Started is true if the cluster is known to have formed.
	Started bool `json:"started"`
	// Warnings is not empty if the processor key file could not be marked.
	Warnings []string `json:"warnings,omitempty"`
}

// Bootstrap authorizes the first start of a chain. It does nothing if the cluster already exists. It fails if the
// cluster once existed but no reachable node still has its data. veto is the caller's evidence that the chain has run
// before, such as an existing backup, or nil if there is none.
//
// Bootstrap marks the processor key file once it has seen a formed cluster, and never before, so that an interrupted
// first bootstrap can be repeated.
func (n *Node) Bootstrap(ctx context.Context, veto error) (*BootstrapResult, error) {
	files, err := n.Binary.Open(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	if files.Config.IsReplica() {
		return nil, errReplica
	}
	cfg := processor.NewConfig(files)
	if veto == nil && files.ChainStarted { // a running node may have read its key file before it was marked
		veto = fmt.Errorf("%w: %s records that the chain has started", processor.ErrChainExists,
			files.Config.Paths().ProcessorKey)
	}
	if err = veto; err == nil {
		err = n.permitBootstrap(ctx, &cfg)
	}
	if err != nil && n.hasOtherChain(ctx, &cfg) {
		return nil, fmt.Errorf("cannot bootstrap: %s contains a chain with a different genesis file", cfg.DataDir)
	}
	if err != nil && !n.clusterExists(ctx, &cfg) {
		return nil, fmt.Errorf("cannot bootstrap: %w", err)
	}
	res := &BootstrapResult{ChainID: files.Genesis.ChainID, Nodes: cfg.InitialMembers(), Changed: err == nil}
	if res.Started = files.ChainStarted || n.awaitCluster(ctx, res.Changed); res.Started {
		var marked SyncResult
		n.markKey(files.Config, &marked)
		res.Warnings = marked.Warnings
	}
	return res, nil
}

// awaitCluster reports whether the cluster has formed. If the node is running, it waits up to bootstrapWait for that.
// permitted is true if this command has just permitted the bootstrap.
func (n *Node) awaitCluster(ctx context.Context, permitted bool) bool {
	if n.awaitStoredPeers(ctx, 0, 0) {
		return true
	}
	limit := min(bootstrapWait, n.Timeout)
	if _, err := n.Client().Status(ctx); err != nil {
		if permitted {
			return false // the cluster cannot form without its proposer
		}
		limit = 0
	}
	_, err := n.AwaitSafe(ctx, limit, func(c *api.Cluster) error {
		if c.Leader == "" {
			return errors.New("the cluster has no leader")
		}
		return nil
	})
	return err == nil
}

// hasOtherChain reports whether the data directory is known to belong to a different genesis file than the config's.
func (n *Node) hasOtherChain(ctx context.Context, cfg *processor.Config) bool {
	want, err := n.Binary.GenesisHash(cfg.Genesis, StoppedDir(cfg.DataDir))
	stored := readStoredChain(ctx, cfg.DataDir, [32]byte{})
	if !stored.running {
		err = errors.Join(err, host.RestoreOwner(cfg.DataDir))
	}
	return err == nil && stored.genesis != block.Hash{} && stored.genesis != want
}

// clusterExists reports whether a running member, or the data directory of this node, belongs to a cluster.
func (n *Node) clusterExists(ctx context.Context, cfg *processor.Config) bool {
	if view, err := n.ClusterStatus(ctx); err == nil && view.ConfigVersion > 0 {
		return true
	}
	found := cfg.HasChain()
	return host.RestoreOwner(cfg.DataDir) == nil && found
}

// permitBootstrap asks the running node to authorize the bootstrap. If this node is stopped and is the one that
// proposes the first configuration, permitBootstrap writes the permission to its data directory instead.
func (n *Node) permitBootstrap(ctx context.Context, cfg *processor.Config) error {
	proposer := cfg.InitialMembers()[0]
	for end := time.Now().Add(min(bootstrapWait, n.Timeout)); ; {
		err := n.Client().Bootstrap(ctx)
		stopped := errors.Is(err, admin.ErrNoNode)
		if stopped && proposer == cfg.ID {
			if view, err := n.ClusterStatus(ctx); err == nil && health.BootstrapBlocker(view) != "" {
				return fmt.Errorf("%w: %s", processor.ErrChainExists, health.BootstrapBlocker(view))
			}
			return errors.Join(cfg.PermitBootstrap(), host.RestoreOwner(cfg.DataDir))
		}
		refused, ok := errors.AsType[*admin.ResponseError](err)
		if !stopped && (!ok || refused.Code != api.CodeUnavailable) {
			return err
		}
		if time.Now().After(end) || !wait.Sleep(ctx, pollInterval) {
			return fmt.Errorf("%w; start the nodes first, or run this command on %s", err, proposer)
		}
	}
}
