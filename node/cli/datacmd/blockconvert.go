package datacmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// convertResult is the JSON output of `block convert`.
type convertResult struct {
	DataDir   string `json:"data_dir"`
	Converted bool   `json:"converted"`
}

func newBlockConvertCmd(p *cmdutil.Program) *cobra.Command {
	var (
		directory     dirFlags
		asJSON, force bool
	)
	cmd := &cobra.Command{
		Use: "convert [--data-dir DIR --genesis FILE]", Args: cobra.NoArgs,
		Short: "Convert the data directory of an earlier release",
		Long: "convert rewrites a data directory from an earlier format into the format of this release. A node\n" +
			"does that by itself when it starts, so use convert for a directory that you only want to read, such\n" +
			"as the disk of a lost machine. No node may be running in the directory.\n\n" +
			"The earlier release cannot open the directory afterwards. convert therefore first checks the\n" +
			"directory, the free space, and that this binary can load the chain. Without --data-dir, it also\n" +
			"checks the node's config and keys. If a conversion is interrupted, run it again to resume.",
		Example: "  baton block convert --data-dir /mnt/old-disk/data --genesis /etc/baton/genesis.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := directory.open()
			if err != nil {
				return err
			}
			var owner *config.Node
			if directory.dataDir == "" && !force {
				if owner, err = p.OpenNode(directory.config); err != nil {
					return err
				}
			}
			converted, err := dir.Convert(cmd.Context(), owner, force)
			if err != nil {
				return err
			}
			outcome := "already has the current format"
			if converted {
				outcome = "was converted to the current format"
			}
			return output.Result(cmd, asJSON, convertResult{DataDir: dir.Path, Converted: converted}, "%s %s\n",
				dir.Path, outcome)
		},
	}
	directory.add(cmd, p)
	cmd.Flags().BoolVar(&force, "force", false,
		"convert even if this binary cannot load the chain, for example because it lacks an old application version")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmdutil.WithProgress(cmd)
}
