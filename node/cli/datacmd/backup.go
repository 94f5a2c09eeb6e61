package datacmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func newBackupCmd(p *cmdutil.Program) *cobra.Command {
	var node BackupNode
	var job backup.Job
	cmd := &cobra.Command{
		Use: "backup", Short: "Back up the state and new blocks", Args: cobra.NoArgs,
		Long: "backup saves the new blocks and a full state snapshot of a running processor to backup.to, which\n" +
			"is a directory or s3://BUCKET/PATH. The snapshot includes the genesis file, the config, the member\n" +
			"list and the keys that all processors share, but not the node key. Everything is\n" +
			"encrypted for backup.recipient. The cluster must have a leader.\n\n" +
			"The store keeps the 12 states with the greatest heights, plus one per hour for the last 24 hours\n" +
			"and one per day for the last backup.keep_days days. Blocks are never deleted, and neither is anything\n" +
			"saved before a recovery.\n\n" +
			"baton-backup.timer runs `backup --scheduled` on every node every minute. One node then saves the\n" +
			"new blocks, even while it exports a state. A state is saved about every five minutes, and after a\n" +
			"processor key rotation, an upgrade or a restart. An idle chain saves its state only hourly. Large\n" +
			"states are saved less often, so that backups use at most a tenth of a CPU core. A run fails if it\n" +
			"makes no progress for 30 minutes.",
		Example: "  baton backup",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := node.Prepare(&job); err != nil {
				return backup.RecordFailure(cmd.Context(), &node, err)
			}
			to := strings.TrimSuffix(node.config.Backup.To, "/")
			progress.Reportf(cmd.Context(), "listing the backup store")
			res, err := job.Run(cmd.Context())
			if err != nil {
				return fmt.Errorf("backup to %s: %w", to, err)
			}
			p.Warn(cmd, res.Warnings)
			return output.Result(cmd, node.AsJSON, res, "%s%s", formatBackup(to, &res),
				output.Lines("removed ", res.Removed))
		},
	}
	node.Add(cmd, p)
	cmd.Flags().BoolVar(&job.Scheduled, "scheduled", false,
		"save only what is due, and a state only if this node is caught up")
	cmd.Flags().Var(duration.Flag(&job.Interval, backup.Interval), "interval", "time between states, for tests")
	cmd.Flags().Var(duration.Flag(&job.BlockInterval, backup.BlockInterval), "block-interval",
		"interval of the backup timer, for tests")
	cobra.CheckErr(cmd.Flags().MarkHidden("block-interval"))
	cobra.CheckErr(cmd.Flags().MarkHidden("interval"))
	cmd.Flags().BoolVar(&job.Recheck, "recheck", false,
		"check that backup.to contains every block, and save any that are missing")
	cmd.AddCommand(newBackupVerifyCmd(p), newBackupBlocksCmd(p))
	return cmdutil.WithProgress(cmd)
}

func formatBackup(to string, res *backup.Result) string {
	switch {
	case res.State != "":
		return fmt.Sprintf("backed up to %s/%s: %v\n", to, res.State, res.Latest)
	case res.Blocks > 0:
		return fmt.Sprintf("backed up to %s/%s: %s\n", to, res.Prefix, output.Count(res.Blocks, "block", "blocks"))
	}
	return "no backup is due on this node\n"
}

// BackupNode implements [backup.Node] for the running node that --config selects, using its admin socket. It is
// exported for the tests in node/test/cli, which run backups with a faulty store.
type BackupNode struct {
	cmdutil.AdminFlags
	config *config.Config
	source block.Hash // of the node's genesis file; set by the first BackupStatus
}

// Prepare loads the node's config and fills in the job's store, recipient and retention.
func (n *BackupNode) Prepare(job *backup.Job) (err error) {
	p := n.Program
	if n.config, err = p.Load(n.ConfigFile); err != nil {
		return err
	}
	section := n.config.Backup
	if section.To == "" || section.Recipient == "" {
		return fmt.Errorf("%s must set both backup.to and backup.recipient: see operating/backup.md", n.ConfigFile)
	}
	job.Node = n
	job.KeepDays = section.KeepDays
	if job.Recipient, err = age.ParseX25519Recipient(section.Recipient); err != nil {
		return err
	}
	job.Store, err = p.OpenStore(section.To, n.config)
	return err
}

// BackupStatus implements [backup.Node].
func (n *BackupNode) BackupStatus(ctx context.Context) (s adminapi.BackupStatus, err error) {
	if s, err = n.Client().BackupStatus(ctx); err != nil {
		return s, err
	}
	if n.source.IsZero() && n.config != nil {
		n.source, err = n.genesisSource(s.Source)
	}
	s.Source = cmp.Or(s.Source, n.source)
	return s, err
}

// genesisSource returns the hash that the node has reported. A node of the previous release reports none, and keeps
// running for a while after the binary has been replaced, so its genesis file has to be parsed.
func (n *BackupNode) genesisSource(reported block.Hash) (block.Hash, error) {
	if !reported.IsZero() {
		return reported, nil
	}
	g, err := n.Program.LoadGenesis(n.config.Paths().Genesis)
	if err != nil {
		return block.Hash{}, err
	}
	return n.Program.GenesisFileHash(g)
}

// RecordBackup implements [backup.Node].
func (n *BackupNode) RecordBackup(ctx context.Context, r adminapi.BackupRecord) error {
	return n.Client().RecordBackup(ctx, r)
}

// ExportState implements [backup.Node].
func (n *BackupNode) ExportState(ctx context.Context, w io.Writer) error {
	return n.ClientFor(n.config).ExportState(ctx, w)
}

// ExportHistory implements [backup.Node].
func (n *BackupNode) ExportHistory(ctx context.Context, w io.Writer, blocks block.HeightRange) error {
	return n.ClientFor(n.config).ExportHistory(ctx, w, blocks)
}

// Manifest implements [backup.Node]. It rereads the node's files, because the processor key may have been rotated
// since the backup started.
func (n *BackupNode) Manifest(ctx context.Context) (*backup.Manifest, error) {
	files, cfg, err := OpenRecovery(n.Program, n.ConfigFile)
	if err != nil {
		return nil, err
	}
	if cfg.Executor.GenesisSource() != n.source { // a restore would refuse the state
		return nil, fmt.Errorf("%s has changed since the node started: copy the file from another node",
			files.Config.Paths().Genesis)
	}
	origin, errOrigin := recovery.FetchOrigin(ctx, cfg)
	bundle, errBundle := provision.NewBundle(files)
	if err := errors.Join(errOrigin, errBundle); err != nil {
		return nil, err
	}
	m := &backup.Manifest{Origin: origin, Genesis: bundle.Genesis}
	m.Files, err = json.Marshal(bundle)
	return m, err
}

// checkNoBackup returns an error if the backup store in the given config file contains a backup of this chain, or
// cannot be read. Bootstrap uses it as evidence that the chain has run before.
func checkNoBackup(ctx context.Context, p *cmdutil.Program, file string) error {
	files, err := p.Open(file)
	if err != nil || files.Config.Backup.To == "" {
		return err
	}
	to := files.Config.Backup.To
	source, errSource := p.GenesisFileHash(files.Genesis)
	store, errStore := p.OpenStore(to, files.Config)
	var survey *backup.Survey
	if err = errors.Join(errSource, errStore); err == nil {
		survey, err = backup.NewSurvey(ctx, store, source)
	}
	if err != nil {
		return fmt.Errorf("cannot check whether backup.to contains a backup of this chain: %w", err)
	}
	if len(survey.Prefixes) > 0 {
		return fmt.Errorf("%s contains a backup of this chain in %s: restore the backup instead (see "+
			"operating/restore.md)", to, survey.Prefixes[0])
	}
	return nil
}
