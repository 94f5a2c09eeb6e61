package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/indextest"
)

// The active indexer, the database and the leader are killed in turn while payments are running. At the end, every row
// of the index must match the chain, and the indexed balances must match the state.
func TestIndexersUnderKills(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := build(t, repository, "baton")
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		killAll(t, program, "sqlite:"+filepath.Join(t.TempDir(), "index.sqlite"), nil)
	})
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		server := indextest.NeedPostgres(t)
		database, err := server.NewDatabase(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		killAll(t, program, database, server)
	})
}

// killAll runs the scenario of TestIndexersUnderKills on three processors and two indexers. server is nil for SQLite.
func killAll(t *testing.T, program, database string, server *indextest.Postgres) {
	t.Helper()
	ctx, seed, c := t.Context(), rand.Uint64(), localnet.NewCluster()
	t.Log("seed", seed)
	must := func(err error) {
		t.Helper()
		if err != nil {
			for _, n := range c.Roles {
				t.Log(n.ID, localnet.Tail(n.Log, 20))
			}
			t.Fatal(err)
		}
	}
	traffic := load.New(load.Config{Groups: 4, Members: 4, Rate: 400, Seed: seed})
	opts := provision.InitOptions{Out: t.TempDir(), Nodes: 3, Indexers: 2, Fund: map[string]map[string]string{}}
	for account, amount := range traffic.Fund() {
		opts.Fund[account] = map[string]string{"native": fmt.Sprint(amount)}
	}
	var err error
	opts.BasePort, err = localnet.FindPorts(ctx, opts.Nodes+opts.Indexers)
	must(err)
	defer c.Close()
	must(c.Init(config.Program{Name: "baton"}, []string{program}, opts))
	for _, n := range c.Roles {
		must(n.Configure("index", "database", database))
	}
	must(localnet.Start(slices.Concat(c.Nodes, c.Roles)...))
	watcher := c.Watch(20*time.Millisecond, time.Second)
	defer watcher.Close()
	must(traffic.Start(ctx, c.Genesis.ChainID, c.URLs()))

	// awaitIndex waits until the index has reached height h, and returns the indexer that is writing to it.
	awaitIndex := func(h client.Height) (writer *localnet.Node) {
		t.Helper()
		must(localnet.Await(ctx, patience, fmt.Sprint("block ", h, " in the index"), func() (bool, error) {
			rows, err := indextest.Rows(ctx, database, fmt.Sprint(`SELECT writer FROM cursors WHERE height >= `, h))
			i := slices.IndexFunc(c.Roles, func(n *localnet.Node) bool { return n.ID == strings.Join(rows, "") })
			if i >= 0 {
				writer = c.Roles[i]
			}
			return i >= 0, err
		}))
		return writer
	}
	progress := func() *localnet.Node { t.Helper(); return awaitIndex(watcher.Height() + 50) }
	for range 3 {
		writer := progress()
		writer.Kill()
		progress() // the other indexer takes over
		must(writer.Start())

		must(watcher.Await(ctx, patience, "a leader", func() bool { writer = watcher.Leader(); return writer != nil }))
		writer.Kill()
		must(writer.Start())
		if server == nil {
			continue
		}

		progress()
		server.Kill()
		must(server.Start(ctx))

		writer = progress()
		must(writer.Signal(syscall.SIGSTOP))
		progress()
		must(writer.Signal(syscall.SIGCONT))
	}
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	traffic.Finish(limited)
	reader, err := client.New(c.URLs(), client.Options{Signers: c.Genesis.Signers(), HTTP: c.HTTP})
	must(err)
	// A payment that its client has abandoned may still become final, so retry the audit.
	must(localnet.Await(ctx, patience, "an index that equals the chain", func() (bool, error) {
		return true, indextest.Audit(ctx, database, reader)
	}))
	must(c.Err())
	t.Logf("%d payments in %d blocks", traffic.Acks(), watcher.Height())
}
