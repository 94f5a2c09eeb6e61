package processor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// A chain must be bootstrapped only once (PROTOCOL R26). The permission to bootstrap is therefore a file in the data
// directory of the proposer, the node that proposes the initial configuration. The proposer stores that configuration
// before any other node does, and in the same directory. As a result, no permission is left behind on another machine,
// and no permission outlives the configuration that used it.

// permissionInterval is how often a node without a cluster configuration checks for the bootstrap permission file.
const permissionInterval = 100 * time.Millisecond

// ErrChainExists is returned by [Config.PermitBootstrap] when the node's files show that its chain has already been
// bootstrapped.
var ErrChainExists = errors.New("the chain already exists")

// InitialMembers returns the sorted ids of the nodes that bootstrap the cluster. The first of them proposes the
// initial configuration.
func (c *Config) InitialMembers() []string {
	var ids []string
	for _, p := range c.Peers {
		ids = append(ids, p.ID)
	}
	if len(ids) == 0 {
		return []string{c.ID}
	}
	slices.Sort(ids)
	return ids[:min(max(c.Election.WithDefaults(len(ids)).Expect, 1), len(ids))]
}

// PermitBootstrap allows this node's cluster to start a new chain at block 0. Until it is called, nodes with empty
// data directories wait. Call it once per chain, on the first of [Config.InitialMembers], either before or after New.
// On any other node it does nothing.
//
// Never call it on every start: if all disks were lost, the cluster would start the chain again from block 0.
func (c *Config) PermitBootstrap() error {
	if c.InitialMembers()[0] != c.ID {
		return nil
	}
	if c.HasChain() {
		return fmt.Errorf("%w in %s", ErrChainExists, c.DataDir)
	}
	if reason := c.bootstrapBlocker(blockstore.ImportNone); reason != "" {
		return fmt.Errorf("%w: %s", ErrChainExists, reason)
	}
	return c.writePermission()
}

// HasChain reports whether the data directory of a stopped node contains a block or a cluster configuration.
func (c *Config) HasChain() bool {
	r, err := blockstore.OpenPreview(c.disk(), c.DataDir)
	if err != nil {
		return false
	}
	defer r.Close()                           //nolint:errcheck // only read from
	hs, _ := driver.DecodeState(r.Election()) // the directory may not contain an election state
	tip, _ := r.Tip()
	return tip > 0 || hs.Cfg.Version.Ver > 0
}

func (c *Config) permissionFile() string { return filepath.Join(c.DataDir, blockstore.PermissionFile) }

func (c *Config) writePermission() error {
	err := c.disk().MkdirAll(c.DataDir, 0o700)
	if err == nil {
		err = blockstore.ReplaceFile(c.disk(), c.permissionFile(), blockstore.PermissionText)
	}
	if err != nil {
		return fmt.Errorf("store bootstrap permission: %w", err)
	}
	return nil
}

func (c *Config) mayBootstrap() bool {
	_, err := c.disk().Stat(c.permissionFile())
	return err == nil
}

// bootstrapBlocker returns the reason why this node's files rule out a bootstrap, or "" if they allow it.
func (c *Config) bootstrapBlocker(imported blockstore.ImportState) string {
	switch {
	case imported == blockstore.ImportedJoinOnly:
		return "its chain was imported"
	case consensus.NewMarker(c.disk(), c.MetaDir, c.ID, "").Exists():
		return c.ID + ".member in meta_dir records that it was a cluster member"
	case c.ProcessorKeyFrom > 0:
		return "its processor key is from a rotation or a backup"
	case c.ChainStarted:
		return "its processor key file records that the chain has started"
	}
	return ""
}

// bootstrapper decides whether the election may start a new chain.
type bootstrapper struct {
	cfg      *Config
	fullNode *fullnode.Node
	raft     *driver.Node
	client   *peerapi.Client
	agent    *recovery.Agent
	poller   *cluster.StatusPoller
	status   *statusReporter
}

// evidenceOfChain returns what shows that the chain has already started, or "" if nothing does. view contains the
// reports of this node and of the peers in its config. The cluster may have outgrown that list, so any other node that
// holds the processor key counts too, provided that it belongs to a cluster.
func (b *bootstrapper) evidenceOfChain(view *api.Cluster) string {
	if reason := health.BootstrapBlocker(view); reason != "" {
		return reason
	}
	if others := b.agent.ClusterNodes(); len(others) > 0 {
		return others[0].ID + " is in a cluster"
	}
	return ""
}

// checkGenesisState returns an error if this node would be unable to execute block 1 of a new chain. It could not fall
// back on a snapshot either, because no other node would ever have a state to send.
func (b *bootstrapper) checkGenesisState() error {
	switch st := b.fullNode.Final.State(); {
	case !st.IsPlaceholder():
		return nil
	case !b.fullNode.Executor.HasCode(st.ChainVersion()):
		return fmt.Errorf("%w: %q; this binary contains only %s, so it can only join a chain that has already started",
			statemachine.ErrNoCode, st.ChainVersion(), strings.Join(b.fullNode.Executor.CodeVersions(), ", "))
	}
	return fmt.Errorf(`%w: the application's Genesis function no longer produces the state that the "block0" section `+
		"records; see operating/troubleshooting.md#block-0-has-changed",
		chain.ErrBadGenesis)
}

// Bootstrap implements [server.Bootstrapper]. The proposer stores the permission to bootstrap, and any other node
// forwards the request to the proposer.
func (b *bootstrapper) Bootstrap(ctx context.Context) error {
	view := b.poller.PollCluster(ctx)
	if reason := b.evidenceOfChain(&view); reason != "" {
		return apierror.Rejected(fmt.Sprintf("%v: %s", ErrChainExists, reason))
	}
	if err := b.checkGenesisState(); err != nil {
		return apierror.Rejected(err.Error())
	}
	proposer := b.cfg.InitialMembers()[0]
	if proposer == b.cfg.ID {
		return b.cfg.writePermission()
	}
	err := b.client.Bootstrap(ctx, proposer)
	if _, refused := errors.AsType[*api.Error](err); err == nil || refused {
		return err
	}
	return apierror.Unavailable(fmt.Sprintf("cannot reach %s, the node that bootstraps the chain: %v", proposer, err))
}

// bootstrapForPeer handles a request that a peer has forwarded, which is never forwarded again.
func (b *bootstrapper) bootstrapForPeer(ctx context.Context) error {
	if proposer := b.cfg.InitialMembers()[0]; proposer != b.cfg.ID {
		return apierror.Rejected(fmt.Sprintf(
			"the config files list different nodes: the config of %s expects %s to bootstrap the chain", b.cfg.ID,
			proposer))
	}
	return b.Bootstrap(ctx)
}

// watchPermission watches the bootstrap permission file and reports its presence to the election, until this
// node has stored a cluster configuration or ctx is canceled. It deletes the file once the configuration is stored, or
// as soon as another node reports that the chain already exists. The election gets no permission during
// [Config.BootstrapDelay].
func (b *bootstrapper) watchPermission(ctx context.Context) {
	started, cannotStart := time.Now(), b.checkGenesisState()
	if cannotStart != nil && b.cfg.mayBootstrap() {
		b.cfg.Logger.Error().Err(cannotStart).Msg("ignoring the permission to bootstrap")
	}
	for granted := false; ; {
		ended := ctx.Err() != nil
		listened := time.Since(started) >= b.cfg.BootstrapDelay
		s, view := b.raft.Status(), b.poller.Cluster()
		stored := s.DurableCfg.Version.Ver > 0
		if stored || view.ConfigVersion == 0 && b.evidenceOfChain(&view) != "" {
			// A crash before this point is harmless: the file is ignored once a configuration is stored, and the next
			// run deletes it.
			if err := b.cfg.disk().Remove(b.cfg.permissionFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
				b.cfg.Logger.Error().Err(err).Msg(
					"failed to remove the obsolete bootstrap permission file; delete it manually")
				ended = true
			}
		}
		permitted := !ended && cannotStart == nil && b.cfg.mayBootstrap()
		b.status.bootstrapPermitted.Store(permitted)
		if now := permitted && listened; now != granted {
			granted = now
			b.raft.Post(func(_ core.Instant, c *core.Core) { c.PermitBootstrap(now) })
		}
		if stored || ended {
			return
		}
		wait.Sleep(ctx, permissionInterval)
	}
}

func (c *Config) disk() blockstore.FS { return cmp.Or(c.Machine.Disk, blockstore.Disk()) }
