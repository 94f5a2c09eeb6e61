package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// runShop compares purchases in the example shop with transfers in the built-in ledger.
func runShop(ctx context.Context, bed *testbed, args []string) error {
	fs := bed.flags("bench shop", 17400)
	fs.StringVar(&bed.baton, "baton", "bin/baton", "baton binary that runs the transfers")
	binary := fs.String("shop", "bin/shop", "binary built from cmd/example, which runs the purchases")
	var o options
	o.addFlags(fs, "1,512,48x1x64", defaultMeasure)
	if err := bed.open(fs, args); err != nil {
		return err
	}
	return bench(ctx, bed, o, func() error {
		if err := bed.startShop(ctx, *binary); err != nil {
			return err
		}
		return bed.startBaton(ctx, "ledger", bed.baton)
	})
}

// startShop starts a cluster of the shop, and fills its order book.
func (t *testbed) startShop(ctx context.Context, binary string) error {
	fund := funds()
	fund[publicHex(load.ShopSeller)] = map[string]string{load.ShopAsset: fmt.Sprint(load.ShopStock)}
	app := shop.New()
	s, err := t.addBaton("shop", binary, provision.InitOptions{
		Out: t.path("shop"), Fund: fund, ChainVersion: app.Version, Apps: []chain.App{app},
		App: json.RawMessage(`{"fee_percent":1}`),
	})
	if err != nil {
		return err
	}
	s.workload.Shop = true
	if err := t.start(ctx, s); err != nil {
		return err
	}
	return load.StockShop(ctx, s.chainID, s.addrs()[0])
}
