// Package agedcluster gives a test cluster of real processes a long chain and a large state; see package aged. It is
// separate from package localnet, which the demo links into the product.
package agedcluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

// timeout limits how long a node may take to become ready, or to stop.
const timeout = time.Minute

// Age starts the processors of an idle cluster, so that a new cluster bootstraps. It then stops them and calls [Grow].
// The caller starts them again.
func Age(ctx context.Context, c *localnet.Cluster, program config.Program, apps []chain.App, o aged.Options) error {
	if err := localnet.Start(c.Nodes...); err != nil {
		return err
	}
	var configs []string
	for _, n := range c.Nodes {
		configs = append(configs, n.Config)
		if err := c.Guard(ctx, func(ctx context.Context) error {
			return localnet.Await(ctx, timeout, n.ID+" to be ready", func() (bool, error) {
				_, err := n.Get(ctx, "/readyz")
				return true, err
			})
		}); err != nil {
			return err
		}
	}
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		wg.Go(func() { _, errs[i] = n.Terminate(ctx, timeout) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return Grow(ctx, program, apps, o, configs...)
}

// Grow applies [aged.Grow] to the stopped nodes with the given config files. The first node must be a processor. apps
// are the application versions in the nodes' binary.
func Grow(ctx context.Context, program config.Program, apps []chain.App, o aged.Options, configs ...string,
) (err error) {
	first, err := program.Open(configs[0])
	if err != nil {
		return err
	}
	if first.ProcessorKey == nil {
		return fmt.Errorf("%s is not the config of a processor", configs[0])
	}
	ex, err := statemachine.New(first.Genesis, apps...)
	if err != nil {
		return err
	}
	var stores []*blockstore.Store
	defer func() {
		for _, store := range stores {
			err = errors.Join(err, store.Close())
		}
	}()
	for _, path := range configs {
		cfg, err := program.Load(path)
		if err != nil {
			return err
		}
		store, err := blockstore.Open(blockstore.Options{Dir: cfg.Paths().DataDir})
		if err != nil {
			return err
		}
		stores = append(stores, store)
	}
	return aged.Grow(ctx, ex, first.ProcessorKey, o, stores...)
}
