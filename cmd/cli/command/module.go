package command

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/archive"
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
	OpenBucket(url string, store settings.ObjectStore, log zerolog.Logger) (archive.Objects, error)
}

// Node is a *node.Node or a *node.Replica. A module asserts the further methods that it needs.
type Node interface {
	Run(ctx context.Context) error
	Close() error
	Started() <-chan struct{}
	Cluster() api.Cluster
	AddMetrics(c prometheus.Collector) error
	SetRateLimit(perSecond, burst int)
	SetTokens(tokens settings.Tokens)
	SetCertificate(cert tls.Certificate) error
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

func missingModule(what, module string) error {
	return fmt.Errorf("%s: this program was built without that module (package cmd/cli/%s)", what, module)
}

// needModule returns an error if a key or flag is used, and the program lacks its module.
func (p *Program) needModule(what, module string, used bool) error {
	if used && !slices.ContainsFunc(p.modules, func(m Module) bool { return m.Name() == module }) {
		return missingModule(what, module)
	}
	return nil
}

// Open is [config.Program.Open]. It also refuses a config with the section of a module that the program lacks.
func (p *Program) Open(path string) (*config.Node, error) {
	cfg, err := p.Load(path)
	if err != nil {
		return nil, err
	}
	return p.openFiles(path, cfg)
}

// openFiles is Open for a config that is loaded already.
func (p *Program) openFiles(path string, cfg *config.Config) (*config.Node, error) {
	files, err := p.OpenFiles(cfg)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(
		p.needModule("bridges", "bridge", len(files.Config.Bridges) > 0),
		p.needModule("index.database", "index", files.Database != ""),
		p.needModule("backup.to", "s3", settings.IsBucketURL(files.Config.Backup.To)),
		p.needModule("object_store", "s3", files.Config.ObjectStore != config.ObjectStore{}),
	); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return files, nil
}
