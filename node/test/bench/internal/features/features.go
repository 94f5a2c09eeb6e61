package features

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
)

// ElectionTimeout applies to baton and etcd. It is long, so that heartbeats add little to a measurement.
const ElectionTimeout = 3 * time.Second

// timeout limits each wait for a node.
const timeout = 5 * time.Minute

// Options select what [Measure] measures.
type Options struct {
	Binary   string         // the binary built from testdata/shop
	Size     int            // multiplies the accounts, the transactions per block and the length of a page
	Batches  int            // the number of blocks of transfers, and of offers
	Duration time.Duration  // how long a short operation is repeated
	Rows     *regexp.Regexp // nil selects all rows
}

// Systems are the servers of a measurement. All are running, except for Shop.
type Systems struct {
	Dir        string            // for scratch files; it contains the directory "shop"
	Shop       *localnet.Cluster // initialized with [Files]
	Postgres   *baseline.Database
	Etcd       []*localnet.Node
	EtcdLeader string // the address for etcd's clients
}

// A row is a feature and the reference that it is compared with.
type row struct {
	name      string
	feature   job
	reference reference
}

// A reference is a job that several rows may share.
type reference struct {
	name string
	job  job
}

func newReference(name string, j job) reference { return reference{name, once(j)} }

// Measure starts the shop, fills its chain and measures the selected rows. It must run in the root of the repository.
// A row that fails does not prevent the others, so Measure may return both results and an error.
func Measure(ctx context.Context, o Options, systems Systems) (table Table, failed error) {
	w := &world{Options: o, Systems: systems}
	defer w.close(ctx)
	if err := w.populate(ctx); err != nil {
		return nil, cmp.Or(systems.Shop.Err(), err)
	}
	// The number of writes depends on the speed of the machine, so they follow the rows that read the whole chain.
	for _, rows := range [][]row{
		w.readRows(ctx), w.streamRows(ctx), w.commandRows(ctx), w.dataRows(ctx), w.indexRows(ctx),
		w.typeScriptRows(ctx), w.writeRows(ctx), w.lifecycleRows(ctx),
	} {
		for _, r := range rows {
			if err := cmp.Or(ctx.Err(), systems.Shop.Err()); err != nil {
				return table, errors.Join(failed, err)
			}
			if o.Rows != nil && !o.Rows.MatchString(r.name) {
				continue
			}
			if result, err := r.measure(o.Size); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s: %w", r.name, err))
			} else {
				table = append(table, result)
			}
		}
		localnet.Kill(systems.Shop.Roles...) // the indexers would add to the cost of later writes
	}
	return table, failed
}

func (r row) measure(size int) (Result, error) {
	fmt.Fprintf(os.Stderr, "size %d: %s\n", size, r.name)
	cost, err := r.feature()
	if err != nil {
		return Result{}, err
	}
	base, err := r.reference.job()
	return Result{Row: r.name, Reference: r.reference.name, Size: size, Cost: cost, ReferenceCPU: base.CPU}, err
}
