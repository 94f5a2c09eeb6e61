package datacmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/recovery"
)

func newRecoverStartCmd(p *cmdutil.Program) *cobra.Command {
	var (
		decision    decisionFlags
		o           recovery.Options
		from, force []string
		restored    string
		asJSON      bool
	)
	cmd := &cobra.Command{
		Use: "start --chain-id ID [--lost ID,...] [--from SOURCE]...", Args: cobra.NoArgs,
		Short: "Form a new cluster from the best surviving copy of the chain",
		Long: "start makes a stopped node the only voter of a new cluster. Run it on one machine, and leave the\n" +
			"other surviving nodes running: every member must either respond or be listed in --lost. start\n" +
			"refuses if they have a leader or could elect one, or if another node has a better copy of the\n" +
			"chain. It cannot see machines behind a network partition, so switch those off first.\n\n" +
			"start also refuses to drop blocks that are within reach: if backup.to cannot be read or contains\n" +
			"later blocks, or if a replica that reports to sync.listen is ahead. It refuses if a rollback has\n" +
			"undone this node's blocks. It creates the new cluster's prefix in backup.to.\n\n" +
			"The nodes that responded are invited to the new cluster. They must join with an empty data\n" +
			"directory, so run `baton reinit` on any that still have the old data. Add new machines with `baton\n" +
			"member add`. Clients must wait until three voters have the chain; until then, `baton status` shows\n" +
			"the next step.\n\n" +
			"Blocks that existed only on the lost machines are lost. start prints their heights, and saves its\n" +
			"report as ID.recovery.txt in meta_dir.\n\n" +
			"--restored reads the chain and the old cluster's addresses from the directory written by `baton\n" +
			"restore`. start then refuses if this node, or any node that responds, still has the directories of\n" +
			"an old cluster, or if backup.to shows that it would overrule a cluster that restore did not see.\n\n" +
			"--from adds the blocks from another source: the data directory of a stopped node or replica, or a\n" +
			"file written by `baton block export`. To keep the outage short, start may skip a directory's old\n" +
			"blocks. Keep that directory, and import them afterwards if `baton status` reports them as missing.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			files, cfg, err := decision.open(p)
			if err != nil {
				return err
			}
			if o.Force, o.Guards, err = parseForce(p, force); err != nil {
				return err
			}
			if restored != "" {
				if o.Origin, err = readOrigin(restored); err != nil {
					return fmt.Errorf("--restored: %w", err)
				}
				from = append([]string{filepath.Join(restored, restoredChain)}, from...)
			}
			o.Backups = listBackups(cmd.Context(), p, files.Config, cfg)
			for _, name := range from {
				source, closer, err := openSource(name)
				if err != nil {
					return fmt.Errorf("--from: %w", err)
				}
				defer closer.Close() //nolint:errcheck // only read from
				o.Sources = append(o.Sources, source)
			}
			formation, err := recovery.Start(cmd.Context(), cfg, o)
			if errors.Is(err, blockstore.ErrInUse) {
				return fmt.Errorf("%s is running: stop the node first, unless `%s recover show` reports that the "+
					"cluster has a leader", cfg.ID, p.Program)
			}
			err = errors.Join(err, host.RestoreOwner(cfg.DataDir), host.RestoreOwner(cfg.ReportFile()))
			if err != nil {
				return err
			}
			p.Warn(cmd, formation.Warnings)
			err = createPrefix(cmd.Context(), p, files.Config, cfg.Executor.GenesisSource(), formation)
			if err != nil {
				p.Warn(cmd, []string{"this cluster could not be recorded in the backup store, so a restore would " +
					"ignore it until it has made a backup: " + cmdutil.OneLine(err)})
			}
			err = output.Result(cmd, asJSON, formation, "%s", formation)
			output.Remark(cmd, "This report is in %s.\n"+
				"Start this node now. `%s status` then shows which machines must join before clients are "+
				"served.\n%s", cfg.ReportFile(), p.Program, formatKeepSources(o.Sources))
			return err
		},
	}
	for _, guard := range cmdutil.ModulesImplementing[cmdutil.RecoveryGuard](p) {
		cmd.Long += "\n\n" + guard.RecoveryHelp()
	}
	decision.add(cmd)
	cmd.Flags().StringSliceVar(&o.Lost, "lost", nil, "ids of the members whose machines are permanently lost")
	cmd.Flags().StringVar(&restored, "restored", "", "the restored directory written by baton restore")
	cmd.Flags().StringArrayVar(&from, "from", nil,
		"data directory or export file to take more blocks from; may be repeated")
	cmd.Flags().StringSliceVar(&force, "force", nil,
		"safety checks to override, as named in their error messages: "+forceNames(p))
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmdutil.WithProgress(cmd)
}

// formatKeepSources tells the operator to keep the data directories among the sources. A recovery copies only what it
// needs to continue the chain, because copying a long history would prolong the outage by days.
func formatKeepSources(sources []recovery.Source) (text string) {
	for _, s := range sources {
		if s.Directory != nil {
			text += "Keep " + s.Name + ": its old blocks may not have been copied. See " +
				"operating/corruption.md#missing-history.\n"
		}
	}
	return text
}

// forceSwitches returns the fields of f by their names in --force.
func forceSwitches(f *recovery.Force) map[string]*bool {
	return map[string]*bool{
		"listener": &f.Listener, "key": &f.Key, "replica": &f.Replica, "stale": &f.Stale, "tail": &f.Tail,
		"undone": &f.Undone, "unread": &f.Unread,
	}
}

// forceNames lists the --force values of `recover start`.
func forceNames(p *cmdutil.Program) string {
	names := slices.Collect(maps.Keys(forceSwitches(&recovery.Force{})))
	for _, m := range cmdutil.ModulesImplementing[cmdutil.RecoveryGuard](p) {
		names = append(names, m.Name())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// parseForce parses the --force values of `recover start`, and returns the modules' guards that still apply.
func parseForce(p *cmdutil.Program, names []string) (f recovery.Force, guards []recovery.Guard, err error) {
	switches := forceSwitches(&f)
	for _, m := range cmdutil.ModulesImplementing[cmdutil.RecoveryGuard](p) {
		switches[m.Name()] = new(bool)
		if !slices.Contains(names, m.Name()) {
			guards = append(guards, m)
		}
	}
	for _, name := range names {
		if switches[name] == nil {
			return f, nil, fmt.Errorf("--force is %.32q: want one of %s", name, forceNames(p))
		}
		*switches[name] = true
	}
	return f, guards, nil
}

// openSource opens a --from source, which is either a data directory or an export file.
func openSource(name string) (recovery.Source, io.Closer, error) {
	if info, err := os.Stat(name); err != nil || !info.IsDir() {
		file, err := os.Open(name)
		return recovery.Source{Name: name, Archive: file}, file, err
	}
	directory, err := blockstore.OpenReader(nil, name)
	if errors.Is(err, blockstore.ErrInUse) {
		err = fmt.Errorf("a node is running in %s: stop the node first", name)
	}
	return recovery.Source{Name: name, Directory: directory}, directory, err
}

// createPrefix records a new cluster in a node's backup store. `restore` cannot do this, because it also runs in
// rehearsals, and may have only read access to the store.
func createPrefix(
	ctx context.Context, p *cmdutil.Program, c *config.Config, source block.Hash, f *recovery.Formation,
) error {
	if c.Backup.To == "" {
		return nil
	}
	store, err := p.OpenStore(c.Backup.To, c)
	if err != nil {
		return err
	}
	return backup.CreatePrefix(ctx, store, backup.PrefixName(source, f.Cluster, f.Lineage, c.Backup.Recipient))
}
