package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// configObjection starts the text of [api.ReasonCannotRestart] if the running binary cannot load the config file.
const configObjection = "the node would fail to restart: config "

// CheckStop returns nil if the cluster can spare member id, and that member would start again.
//
// If id is the local node, this binary is the one that will start, so it judges the config file. The running binary may
// be another release, which does not know the same keys. Its objections to the other files still count.
func (n *Node) CheckStop(ctx context.Context, view *api.Cluster, id string) error {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return err
	}
	if cfg.ID != id {
		return health.CheckStop(view, id)
	}
	if err := checkRollingUpgrade(cfg); err != nil {
		return err
	}
	view, overruled := withoutConfigObjection(view, id)
	if err := health.CheckStop(view, id); err != nil {
		return err
	}
	files, err := n.checkStart(ctx, cfg)
	if err == nil && overruled { // the running binary gave up before it reached these checks
		err = n.checkAgainstChain(ctx, files)
	}
	if err != nil {
		return fmt.Errorf("the node would fail to restart: %w", err)
	}
	return nil
}

// withoutConfigObjection returns a copy of view in which member id does not object to its config file, and reports
// whether it did.
func withoutConfigObjection(view *api.Cluster, id string) (_ *api.Cluster, objected bool) {
	next := *view
	next.Members = slices.Clone(view.Members)
	for i, m := range view.Members {
		if m.ID == id {
			kept := slices.DeleteFunc(slices.Clone(m.Problems), func(p api.Problem) bool {
				return p.Reason == api.ReasonCannotRestart && strings.HasPrefix(p.Text, configObjection)
			})
			next.Members[i].Problems, objected = kept, len(kept) < len(m.Problems)
		}
	}
	return &next, objected
}

// checkStart returns the local node's files, or an error if they, its addresses or this binary would keep it from
// starting.
func (n *Node) checkStart(ctx context.Context, cfg *config.Config) (*config.Node, error) {
	files, err := n.Binary.OpenForStart(n.ConfigFile, cfg)
	if err != nil {
		return nil, err
	}
	if err := n.Binary.checkCompatible(ctx, files); err != nil {
		return nil, err
	}
	_, err = host.CheckAccess(ctx, n.ConfigFile, cfg, "")
	return files, err
}

// checkAgainstChain returns an error if the genesis file, sync.pin or the keys contradict the chain of the running
// local node.
func (n *Node) checkAgainstChain(ctx context.Context, files *config.Node) error {
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	cfg := processor.NewConfig(files)
	cfg.Apps = n.Binary.Apps
	status, err := admin.Status(ctx, cfg.DataDir)
	if err != nil {
		return err
	}
	genesis, err := n.Binary.GenesisHash(files.Genesis, nil)
	if err != nil {
		return err
	}
	if genesis != status.Genesis {
		return errors.New(files.Config.Paths().Genesis + " does not describe block 0 of the running node")
	}
	c, err := client.New([]string{"http://admin"},
		client.Options{HTTP: admin.NewHTTPClient(cfg.DataDir), Signers: files.Genesis.Signers()})
	if err != nil {
		return err
	}
	defer c.Close()
	if pin := fastsync.TrustedBlockFromPin(cfg.Sync.Pin); pin.Height > status.Base && pin.Height <= status.Height {
		b, err := c.Block(ctx, pin.Height)
		if err == nil {
			err = pin.Check(pin.Height, b.Hash)
		}
		if err != nil {
			return fmt.Errorf("sync.pin: %w", err)
		}
	}
	signers, err := c.Signers(ctx)
	if err != nil {
		return err
	}
	return cfg.CheckKeys(signers, status.Height)
}
