package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
	"github.com/baton-ha/baton/node/test/bench/internal/features"
)

// runFeatures measures the CPU time of each feature and of its reference, at several input sizes.
func runFeatures(ctx context.Context, bed *testbed, args []string) error {
	var o features.Options
	fs := bed.flags("bench features", 18200)
	fs.StringVar(&o.Binary, "shop", "bin/bench-shop", "binary built from internal/features/testdata/shop")
	fs.IntVar(&o.Batches, "batches", 100, "number of blocks of transfers, and of offers")
	fs.DurationVar(&o.Duration, "measure", 400*time.Millisecond, "repeat each short operation for this long")
	fs.Func("rows", "measure only the rows that match this regular expression", func(text string) (err error) {
		o.Rows, err = regexp.Compile(text)
		return err
	})
	sizes := fs.String("sizes", "1,10", "comma-separated sizes; size 1 has 10,000 accounts, and blocks of 20")
	save := fs.String("save", "", "write the results to this file")
	before := fs.String("before", "", "compare with the results that --save wrote to this file")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	earlier, err := features.LoadTable(*before)
	if err != nil {
		return err
	}
	var table features.Table
	for text := range strings.SplitSeq(*sizes, ",") {
		if o.Size, err = strconv.Atoi(text); err != nil || o.Size < 1 {
			return fmt.Errorf("--sizes contains %q; want positive integers", text)
		}
		var results features.Table
		results, err = bed.measureFeatures(ctx, o)
		if table = append(table, results...); err != nil {
			break
		}
	}
	return errors.Join(err, table.Print(os.Stdout, earlier), table.Save(*save))
}

// measureFeatures measures one size, on new clusters and a new database.
func (t *testbed) measureFeatures(ctx context.Context, o features.Options) (features.Table, error) {
	defer func(dir string) { t.dir = dir }(t.dir)
	defer t.stopSystems()
	t.dir = t.path(fmt.Sprint("size-", o.Size))
	if err := os.Mkdir(t.dir, traversable); err != nil {
		return nil, err
	}
	// This cluster never starts. It provides etcd's genesis file, and PostgreSQL uses its first port.
	if _, err := t.addBaton("baton", "unused", provision.InitOptions{Out: t.path("baton")}); err != nil {
		return nil, err
	}
	database, err := baseline.StartDatabase(ctx, t.path("postgres"), fmt.Sprint("127.0.0.1:", t.basePort))
	if err != nil {
		return nil, err
	}
	defer database.Stop()
	t.etcdTiming = baseline.Timing{Heartbeat: features.ElectionTimeout / 10, Election: features.ElectionTimeout}
	if err := t.startPeer(ctx, peerEtcd); err != nil {
		return nil, err
	}
	etcd := t.systems[1]
	st, err := etcd.await(ctx, false)
	if err != nil {
		return nil, err
	}
	shop, err := t.addBaton("shop", o.Binary, features.Files(o.Size, t.path("shop")))
	if err != nil {
		return nil, err
	}
	return features.Measure(ctx, o, features.Systems{
		Dir: t.dir, Shop: shop.Cluster, Postgres: database,
		Etcd: etcd.Nodes, EtcdLeader: etcd.members[st.leader.Index].Forward,
	})
}
