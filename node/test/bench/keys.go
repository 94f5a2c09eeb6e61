package main

import (
	"cmp"
	"context"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// runKeys compares transfers without idempotency keys, with increasing keys and with random keys. Each kind has its own
// cluster, because the records stay in the state.
func runKeys(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench keys", 17400)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary")
	var o options
	o.addFlags(fs, "1,512,24x64", defaultMeasure)
	if err := bed.open(fs, args); err != nil {
		return err
	}
	return bench(ctx, bed, o, func() error {
		for _, keys := range []load.Keys{load.NoKeys, load.OrderedKeys, load.RandomKeys} {
			if err := bed.startKeyed(ctx, keys); err != nil {
				return err
			}
		}
		return nil
	})
}

// startKeyed starts a cluster of the built-in ledger whose clients use the given idempotency keys.
func (t *testbed) startKeyed(ctx context.Context, keys load.Keys) error {
	name := cmp.Or(string(keys), "no") + "-keys"
	s, err := t.addBaton(name, t.baton, provision.InitOptions{Out: t.path(name), Fund: funds()})
	if err != nil {
		return err
	}
	s.workload.Keys = keys
	return t.start(ctx, s)
}
