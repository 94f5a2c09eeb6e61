package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// errOldNodeRuns stops a rolling upgrade across a change of format, which could not be rolled back.
var errOldNodeRuns = errors.New("the running node has an earlier data format, and must not run beside this " +
	"release: stop all nodes before you upgrade, as the changelog describes under \"Upgrading\"")

// checkRollingUpgrade returns an error if the node's data directory has an earlier format. The members of such a
// release also report their health differently, so check this before their reports.
func checkRollingUpgrade(cfg *config.Config) error {
	if blockstore.HasOldFormat(cfg.Paths().DataDir) {
		return errOldNodeRuns
	}
	return nil
}

// checkCompatible returns an error if this binary cannot take over the node's data directory, or lacks the application
// version that its chain runs. An observer may lack that version: it is a node without a vote whose binary contains
// only versions that the chain has not reached yet (internals/execution.md U4).
func (b *Binary) checkCompatible(ctx context.Context, files *config.Node) error {
	ex, err := statemachine.New(files.Genesis, b.Apps...)
	if err != nil {
		return err
	}
	versions, voter, err := readChainVersions(ctx, files.Config.Paths().DataDir)
	if errors.Is(err, blockstore.ErrFormat) || errors.Is(err, errOldNodeRuns) {
		return err
	}
	if len(versions) == 0 {
		return nil // the directory is empty, or has a problem that the node or `block verify` reports
	}
	current := versions[len(versions)-1]
	observes := !voter && !slices.ContainsFunc(versions, ex.HasCode)
	if ex.HasCode(current) || observes {
		return nil
	}
	return fmt.Errorf("the chain runs version %s, but this binary contains only %s: "+
		"install a binary that contains %[1]s", current, strings.Join(ex.CodeVersions(), ", "))
}

// readChainVersions returns the application versions that the chain in dataDir has run, oldest first, and whether its
// node is a voter. The node may be running or stopped. There are no versions if the node has no state yet.
func readChainVersions(ctx context.Context, dataDir string) (versions []string, voter bool, _ error) {
	r, err := blockstore.OpenPreview(nil, dataDir)
	if errors.Is(err, blockstore.ErrInUse) {
		if blockstore.HasOldFormat(dataDir) {
			return nil, false, errOldNodeRuns
		}
		s, err := admin.Status(ctx, dataDir)
		if err != nil {
			return nil, false, err
		}
		voter = slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.ID == s.ID && m.Voter })
		return append(s.PastVersions, s.ChainVersion), voter, nil
	}
	if err != nil {
		return nil, false, err
	}
	defer r.Close() //nolint:errcheck // only read from
	cp, ok := r.Checkpoint()
	if !ok {
		return nil, false, nil
	}
	st, err := statemachine.LoadState(r, cp.Root, cp.RootNode, cp.Height, cp.Hash, 0)
	if err != nil {
		return nil, false, err
	}
	for _, v := range st.Versions() {
		versions = append(versions, v.Version)
	}
	return versions, processor.WasVoter(r.Election()), nil
}

// DirCheck returns the check that the node with these files runs before it converts its data directory.
func (b *Binary) DirCheck(files *config.Node) fullnode.DirCheck {
	cfg := processor.NewConfig(files)
	cfg.Apps = b.Apps
	if files.Config.IsReplica() {
		return (&replica.Config{Config: cfg.Config}).CheckDir
	}
	return cfg.CheckDir
}

// checkConversion returns an error if the stopped node's data directory has an earlier format, and the node would
// refuse to convert it. It returns a warning if the node would convert it.
func (b *Binary) checkConversion(ctx context.Context, files *config.Node) (warnings []string, _ error) {
	dir := files.Config.Paths().DataDir
	if !blockstore.HasOldFormat(dir) {
		return nil, nil
	}
	_, err := blockstore.Convert(ctx, blockstore.Options{Dir: dir, Logger: zerolog.Nop()}, blockstore.Conversion{
		DryRun: true, Check: func(r *blockstore.Reader) error { return b.DirCheck(files)(ctx, r) },
		Progress: func(text string) { progress.Reportf(ctx, "%s", text) },
	})
	return []string{fmt.Sprintf("%s has an earlier format: the next start or `%s block convert` converts it for good, "+
		"so first stop every node that still runs the earlier release", dir, b.Name)}, err
}
