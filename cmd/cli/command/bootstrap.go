package command

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

// bootstrapWait is how long `bootstrap` waits for nodes that are starting.
const bootstrapWait = 10 * time.Second

func newBootstrapCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Let a new chain begin", Args: cobra.NoArgs,
		Long: "bootstrap permits the first start of a chain. Start the nodes, and run it once, on one machine.\n" +
			"On the node with the smallest id it also works before the start. The permission is used up when the\n" +
			"cluster is formed. Without --systemd, `baton init` has given it already.\n\n" +
			"Never run it for a chain that has run before, and never from a script that runs at each start. It\n" +
			"refuses if a node shows that the chain has begun. After the loss of all disks no node can show that:\n" +
			"the chain would begin again at block 0, and spent money could be spent again. Use\n" +
			"`baton restore` then.",
		Example: "  baton bootstrap --config /etc/baton/config.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			files, err := p.Open(admin.config)
			if err != nil {
				return err
			}
			if files.Config.Replica() {
				return errors.New("a replica is no member of the cluster: use the config of a processor")
			}
			cfg := nodeConfig(files)
			if err := admin.bootstrap(cmd.Context(), &cfg); err != nil {
				return fmt.Errorf("no new chain begins: %w", err)
			}
			result := struct {
				ChainID string   `json:"chain_id"`
				Nodes   []string `json:"nodes"`
			}{files.Genesis.ChainID, cfg.InitialMembers()}
			return output.Result(cmd, admin.asJSON, result, "chain %s begins as soon as all of %s run\n",
				result.ChainID,
				strings.Join(result.Nodes, ", "))
		},
	}
	admin.add(cmd, p)
	return cmd
}

// bootstrap asks the running node for the permission. For a proposer that is stopped it stores the permission itself.
func (f *adminFlags) bootstrap(ctx context.Context, cfg *node.Config) error {
	proposer := cfg.InitialMembers()[0]
	for end := time.Now().Add(min(bootstrapWait, f.timeout)); ; {
		err := f.call(ctx, http.MethodPost, "/bootstrap", nil, &struct{}{})
		stopped := errors.Is(err, admin.ErrNoNode)
		if stopped && proposer == cfg.ID {
			if view, err := f.clusterStatus(ctx); err == nil && health.WhyNoBootstrap(view) != "" {
				return fmt.Errorf("%w: %s", node.ErrChainExists, health.WhyNoBootstrap(view))
			}
			return errors.Join(cfg.PermitBootstrap(), restoreOwner(cfg.DataDir))
		}
		if refused, ok := errors.AsType[*nodeRefusal](err); !stopped && (!ok || refused.code != api.CodeUnavailable) {
			return err
		}
		if time.Now().After(end) || !wait.Sleep(ctx, waitEvery) {
			return fmt.Errorf("%w; start the nodes first, or run this command on %s", err, proposer)
		}
	}
}
