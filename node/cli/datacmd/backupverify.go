package datacmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/pkg/gctune"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/recovery"
)

func newBackupVerifyCmd(p *cmdutil.Program) *cobra.Command {
	f := restoreFlags{hosts: []string{"127.0.0.1"}, verifying: true}
	cmd := &cobra.Command{
		Use: "verify --from STORE --key FILE", Short: "Check that a backup can be restored", Args: cobra.NoArgs,
		Long: "verify tests a restore. It restores the latest state into a private directory in $TMPDIR, replays\n" +
			"the saved blocks above it, opens the files as a starting node would, and then deletes them. Without\n" +
			"--to, it also checks the hash chain of all older blocks, and fails with the file's name if one is\n" +
			"corrupt or missing. It does not contact any node or sign anything.\n\n" + targetHelp + storeHelp,
		Example: "  baton backup verify --from /mnt/backup/mychain --key backup.key",
		RunE: func(cmd *cobra.Command, _ []string) error {
			gctune.Start(0) // keep the heap small, because a node may be running on the same machine
			// Clean up on SIGHUP too, so that closing the terminal does not leave the processor key in $TMPDIR.
			if !signal.Ignored(syscall.SIGHUP) {
				ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP)
				defer stop()
				cmd.SetContext(ctx)
			}
			return f.withSurvey(cmd, func() error {
				v, err := f.verify(cmd)
				if err != nil {
					return err
				}
				printNotes(cmd, v.restore.Notes)
				content := v.String()
				if f.to != "" { // the older blocks were not checked
					content = fmt.Sprint("the state of block ", v.Height)
				}
				if len(f.survey.Faults) > 0 {
					return fmt.Errorf("the backup in %s has the problems listed above, but can be restored (it "+
						"contains %s): delete each corrupt file, then run `%s backup --recheck` on every node",
						v.Location, content, p.Program)
				}
				return output.Result(cmd, f.asJSON, v, "%s", v.summary(content))
			})
		},
	}
	f.add(cmd, p)
	return cmdutil.WithProgress(cmd)
}

// verify restores the backup into a temporary directory, and opens the restored files as a starting node would.
func (f *restoreFlags) verify(cmd *cobra.Command) (_ *verifiedState, err error) {
	if f.out, err = os.MkdirTemp("", "verify-"); err != nil { // mode 0700: it will contain the processor keys
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(f.out)) }()
	res, err := f.restoreFiles(cmd)
	if err != nil {
		return nil, err
	}
	if err := f.openRestored(cmd.Context(), res.Peers[0].ID); errors.Is(err, context.Canceled) {
		return nil, err // an interruption says nothing about the backup
	} else if err != nil {
		return nil, fmt.Errorf("a node restored from %s would not start: %w", res.Backup.Location, err)
	}
	return res.Backup, nil
}

// openRestored opens the restored files of a node as `recover start --restored` and `run` do.
func (f *restoreFlags) openRestored(ctx context.Context, id string) error {
	cfg, err := openIsolated(f.program, filepath.Join(f.out, id, "config.json"))
	if err != nil {
		return err
	}
	dir := filepath.Join(f.out, restoredDir)
	origin, err := readOrigin(dir)
	if err != nil {
		return err
	}
	source, closer, err := openSource(filepath.Join(dir, restoredChain))
	if err != nil {
		return err
	}
	defer closer.Close() //nolint:errcheck // only read from
	return recovery.Rehearse(ctx, cfg, origin, source)
}

// openIsolated loads and validates the files of a node. It ignores environment variables, because they describe this
// machine and could redirect data_dir to a real node.
func openIsolated(p *cmdutil.Program, file string) (recovery.Config, error) {
	dir, errDir := filepath.Abs(filepath.Dir(file))
	data, errRead := os.ReadFile(file)
	if err := errors.Join(errDir, errRead); err != nil {
		return recovery.Config{}, err
	}
	parsed, err := p.Parse(data, dir)
	if err != nil {
		return recovery.Config{}, err
	}
	files, err := p.OpenLoadedNode(file, parsed)
	if err != nil {
		return recovery.Config{}, err
	}
	cfg := processor.NewConfig(files)
	cfg.Apps = p.Apps
	if err := cfg.Validate(); err != nil {
		return recovery.Config{}, err
	}
	return cfg.Recovery()
}
