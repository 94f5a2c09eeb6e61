package command

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/reload"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/backup"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// Module is an optional part of a program. The packages bridge, index, s3 and demo in cmd/cli have one each. A module
// implements some of [Commands], [TxCommands], [ChainModule], [NodeModule] and [ObjectStore].
type Module interface {
	// Name returns the name of the module's package.
	Name() string
}

// Commands is a [Module] with commands. The help lists them under [GroupModules], unless they have a GroupID.
type Commands interface {
	Commands(p *Program) []*cobra.Command
}

// TxCommands is a [Module] with commands below tx.
type TxCommands interface {
	TxCommands(p *Program) []*cobra.Command
}

// ChainModule is a [Module] with a section of the genesis file, and rules of the chain.
type ChainModule interface {
	Chain() chain.Module
}

// NodeModule is a [Module] that runs beside the chain.
type NodeModule interface {
	// Attach adds the module's service to a node that does not run yet, if the files ask for one.
	Attach(p *Program, files *config.Node, n Node, log zerolog.Logger) error
}

// ObjectStore is a [Module] that opens the bucket of an s3:// URL.
type ObjectStore interface {
	OpenBucket(url string, options settings.ObjectStore) (backup.Store, error)
}

// Node is a *node.Node or a *node.Replica. A module asserts the further methods that it needs.
type Node interface {
	Run(ctx context.Context) error
	Close() error
	Started() <-chan struct{}
	Cluster() api.Cluster
	AddMetrics(c prometheus.Collector) error
	reload.Node
}

// modulesWith returns the modules of a program that implement an interface.
func modulesWith[T any](p *Program) (found []T) {
	for _, m := range p.modules {
		if t, ok := m.(T); ok {
			found = append(found, t)
		}
	}
	return found
}
