package datacmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

func newRecoverCmd(p *cmdutil.Program) *cobra.Command {
	return cmdutil.Group("recover", "Recover after permanently losing a majority of the nodes",
		newRecoverShowCmd(p), newRecoverStartCmd(p), newRecoverKeepCmd(p))
}

// OpenRecovery loads a node's files and derives the configuration for package recovery from them.
func OpenRecovery(p *cmdutil.Program, file string) (*config.Node, recovery.Config, error) {
	files, err := p.OpenNode(file)
	if err != nil {
		return nil, recovery.Config{}, err
	}
	cfg := processor.NewConfig(files)
	cfg.Apps = p.Apps
	r, err := cfg.Recovery()
	return files, r, err
}

// listBackups lists the states in a node's backup store. The operator may override an unreadable store, so errors are
// reported in the result instead of being returned.
func listBackups(ctx context.Context, p *cmdutil.Program, c *config.Config, cfg recovery.Config) recovery.Backups {
	to := c.Backup.To
	if to == "" {
		return recovery.Backups{}
	}
	store, err := p.OpenStore(to, c)
	if err != nil {
		return recovery.Backups{Error: fmt.Sprintf("%s: %v", to, err)}
	}
	if !settings.IsBucketURL(to) {
		to = c.Resolve(to)
	}
	return backup.ListStates(ctx, store, to, cfg.Executor.GenesisSource())
}

// decisionFlags are the flags of the irreversible `recover` subcommands. They select a processor, and require the
// chain ID as confirmation.
type decisionFlags struct{ config, chainID string }

func (f *decisionFlags) add(cmd *cobra.Command) {
	cmdutil.AddConfigFlag(cmd, &f.config)
	cmdutil.AddRequiredFlag(cmd, &f.chainID, "chain-id", "id of the chain, as a confirmation (required)")
}

func (f *decisionFlags) open(p *cmdutil.Program) (*config.Node, recovery.Config, error) {
	files, cfg, err := OpenRecovery(p, f.config)
	switch {
	case err != nil:
	case f.chainID != cfg.ChainID:
		err = fmt.Errorf("--chain-id is %q, but %s belongs to the chain %q", f.chainID, f.config, cfg.ChainID)
	case files.Config.IsReplica():
		err = fmt.Errorf("%s is a replica and has no processor key: run the command on a processor, with the "+
			"replica's data directory in --from", cfg.ID)
	}
	return files, cfg, err
}

func newRecoverKeepCmd(p *cmdutil.Program) *cobra.Command {
	var decision decisionFlags
	var force bool
	cmd := &cobra.Command{
		Use: "keep --chain-id ID", Short: "Resolve a split brain by choosing the cluster to keep", Args: cobra.NoArgs,
		Long: "A cluster halts when it meets another cluster of the same chain that may have replaced it, or that\n" +
			"may have blocks of its own. Compare the two with `baton recover show`, and then run keep on one\n" +
			"running node of the cluster that you want to keep. That cluster resumes, whatever the other\n" +
			"cluster has reported, and the other cluster stays halted. If you keep both and both are running,\n" +
			"both halt again until you repeat keep on one of them.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, cfg, err := decision.open(p)
			if err != nil {
				return err
			}
			dropped, replaced := formatOtherBranches(cmd.Context(), cfg)
			if replaced && !force {
				return errors.New("this cluster has no majority, and keeping it would halt the other, working " +
					"cluster: retire this node (see operating/troubleshooting.md#refused-commands)")
			}
			if err := recovery.Keep(cmd.Context(), cfg); err != nil {
				return err
			}
			awaitRestart(cmd.Context(), cfg.DataDir)
			err = output.Text(cmd, "keeping the cluster of %s; nodes of the other cluster are refused\n%s", cfg.ID,
				dropped)
			output.Remark(cmd, "If you kept the old cluster, rotate its processor key using the root key "+
				"(operating/keys.md): until then, clients that have seen the new cluster reject it.\n")
			return err
		},
	}
	decision.add(cmd)
	cmd.Flags().BoolVar(&force, "force", false,
		"proceed even if this cluster has no majority and the other cluster works")
	return cmd
}

// formatOtherBranches describes the blocks that exist only in other clusters of this chain. If those clusters do not
// respond in time it returns "", because they must not be able to block the operator's decision. replaced is the result
// of isClusterReplaced.
func formatOtherBranches(ctx context.Context, cfg recovery.Config) (text string, replaced bool) {
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	var b strings.Builder
	if o, err := recovery.Show(ctx, cfg); err == nil {
		for _, f := range o.Forks {
			writeBranch(&b, "The other cluster", f.Common, &f.Other)
		}
		replaced = isClusterReplaced(o)
	}
	return b.String(), replaced
}

// isClusterReplaced reports whether another cluster of this chain has a leader while no majority of this node's own
// cluster responds. Keeping this cluster would then halt the only one that works.
func isClusterReplaced(o *recovery.Overview) bool {
	silent := slices.DeleteFunc(slices.Clone(o.Voters), func(id string) bool { return id == o.ID })
	otherLeads := false
	for _, r := range o.Others {
		if s := r.Status; s != nil && s.Cluster == o.Cluster {
			silent = slices.DeleteFunc(silent, func(id string) bool { return id == s.ID })
		} else if s != nil && s.Leader != "" {
			otherLeads = true
		}
	}
	return otherLeads && len(o.Voters)-len(silent) < core.Majority(len(o.Voters))
}

// restartWait is how long `recover keep` waits for the cluster to resume, so that the operator's next command finds it
// running. It also bounds the query of the other clusters.
const restartWait = 10 * time.Second

// awaitRestart waits up to restartWait for the node in dataDir to report a leader. A timeout is not an error, because
// the other voters may be down.
func awaitRestart(ctx context.Context, dataDir string) {
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	for range wait.Ticks(ctx, restartWait/100, nil) {
		if s, err := admin.Status(ctx, dataDir); err == nil && s.Leader != "" {
			return
		}
	}
}
