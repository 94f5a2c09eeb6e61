package cmdutil

import (
	"context"
	"os"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/internal/reload"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// Module is an optional feature that can be linked into a binary. The packages bridge, index, s3 and demo in
// node/modules each provide one. A module also implements one or more of [Commands], [TxCommands], [ChainModule],
// [NodeModule], [RecoveryGuard], [ObjectStore], [config.SectionOwner] and [config.Checker].
type Module = interface {
	// Name returns the name of the module's package.
	Name() string
}

// Commands is implemented by a [Module] that adds top-level commands. The help lists them under [GroupModules], unless
// they set a GroupID.
type Commands interface {
	Commands(p *Program) []*cobra.Command
}

// TxCommands is implemented by a [Module] that adds subcommands to `tx`.
type TxCommands interface {
	TxCommands(p *Program) []*cobra.Command
}

// ChainModule is implemented by a [Module] that extends the chain's rules and has its own section in the genesis file.
type ChainModule interface {
	Chain() chain.Module
}

// NodeModule is implemented by a [Module] that runs a service inside the node process, such as an indexer.
type NodeModule interface {
	// Attach adds the module's service to n, if the node's config enables it. It is called before the node starts.
	Attach(p *Program, files *config.Node, n Node, log zerolog.Logger) error
}

// RecoveryGuard is implemented by a [Module] that can refuse a recovery. `recover start --force` with the module's name
// overrides it.
type RecoveryGuard interface {
	Module
	recovery.Guard
	// RecoveryHelp returns a paragraph for the help of `recover start`, which says when the module refuses.
	RecoveryHelp() string
	// RestoreNotes returns the module's advice for an operator who has restored or rolled back the chain with the given
	// genesis file.
	RestoreNotes(genesis []byte, rollback bool) []string
}

// ObjectStore is implemented by a [Module] that can open an s3:// URL as a backup store.
type ObjectStore interface {
	OpenBucket(url string, options settings.ObjectStore) (backup.Store, error)
}

// Node is a *processor.Node or a *replica.Replica. Modules that need other methods use a type assertion.
type Node interface {
	Run(ctx context.Context) error
	Close() error
	Started() <-chan struct{}
	Cluster() api.Cluster
	AddMetrics(c prometheus.Collector) error
	reload.Node
}

// registered contains the modules that are linked into this binary. It changes only during package initialization.
var registered []Module

// Register adds m to the modules that [Registered] returns. Each package in node/modules calls it from its init
// function, so that a blank import is enough to add the module to a binary, as with an SQL driver.
func Register(m Module) { registered = append(registered, m) }

// Registered returns the modules that are linked into this binary.
func Registered() []Module { return slices.Clone(registered) }

// ModulesImplementing returns the modules of p that implement the interface T.
func ModulesImplementing[T any](p *Program) (found []T) {
	for _, m := range p.modules {
		if t, ok := m.(T); ok {
			found = append(found, t)
		}
	}
	return found
}

// OpenStore opens the backup store at a directory path or an s3:// URL. If location comes from backup.to, c is the
// config that contains it; otherwise c is nil.
func (p *Program) OpenStore(location string, c *config.Config) (backup.Store, error) {
	if !settings.IsBucketURL(location) {
		if c != nil {
			location = c.Resolve(location)
		}
		return backup.Dir(location), nil
	}
	stores := ModulesImplementing[ObjectStore](p)
	if len(stores) == 0 {
		return nil, statemachine.MissingModuleError(settings.RedactURLs(strconv.Quote(location)), "s3")
	}
	options, err := config.ObjectStoreOptions(c, os.Getenv)
	if err != nil {
		return nil, err
	}
	return stores[0].OpenBucket(location, options)
}
