package operator

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/cmd/cli/internal/host"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

// bootstrapWait is how long Bootstrap waits for nodes that are starting.
const bootstrapWait = 10 * time.Second

// Bootstrap permits the first start of a chain, and returns the id of the chain and its initial members. It fails if a
// member shows that the chain has begun.
func (n *Node) Bootstrap(ctx context.Context) (chainID string, members []string, err error) {
	files, err := n.Binary.Open(n.ConfigFile)
	if err != nil {
		return "", nil, err
	}
	if files.Config.Replica() {
		return "", nil, errReplica
	}
	cfg := config.NodeConfig(files)
	if err := n.permitBootstrap(ctx, &cfg); err != nil {
		return "", nil, fmt.Errorf("no new chain begins: %w", err)
	}
	return files.Genesis.ChainID, cfg.InitialMembers(), nil
}

// permitBootstrap asks the running node for the permission. For a proposer that is stopped it stores the permission
// itself.
func (n *Node) permitBootstrap(ctx context.Context, cfg *node.Config) error {
	proposer := cfg.InitialMembers()[0]
	for end := time.Now().Add(min(bootstrapWait, n.Timeout)); ; {
		err := n.Call(ctx, http.MethodPost, "/bootstrap", nil, &struct{}{})
		stopped := errors.Is(err, admin.ErrNoNode)
		if stopped && proposer == cfg.ID {
			if view, err := n.ClusterStatus(ctx); err == nil && health.WhyNoBootstrap(view) != "" {
				return fmt.Errorf("%w: %s", node.ErrChainExists, health.WhyNoBootstrap(view))
			}
			return errors.Join(cfg.PermitBootstrap(), host.RestoreOwner(cfg.DataDir))
		}
		refused, ok := errors.AsType[*admin.Refusal](err)
		if !stopped && (!ok || refused.Code != api.CodeUnavailable) {
			return err
		}
		if time.Now().After(end) || !wait.Sleep(ctx, PollInterval) {
			return fmt.Errorf("%w; start the nodes first, or run this command on %s", err, proposer)
		}
	}
}
