package features

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"sync"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// writeRows are the Go client's writes, per transaction.
func (w *world) writeRows(ctx context.Context) []row {
	s := w.client.NewSender(w.keys[w.batch()])
	send := func(i int) error { return discard(s.Send(ctx, w.transferMessage(i))) }
	sendOnce := func(i int) error { return discard(s.SendOnce(ctx, rand.Text(), w.transferMessage(i))) }
	submit := func(n int, message func(int) json.RawMessage) job {
		return w.baton.repeat(func(int) error { return discard(w.submit(ctx, n, message)) }).per(n)
	}
	buy := func(int) json.RawMessage { return []byte(`{"type":"buy","asset":"gold","count":1,"limit":1000}`) }
	single := newReference("Submit", submit(1, w.transferMessage))
	batch := newReference("SubmitAll of transfers", submit(w.batch(), w.transferMessage))
	return []row{
		{"write: Submit", w.singles, w.etcdPuts(ctx, 1)},
		{"write: SubmitAll", w.transfers, w.etcdPuts(ctx, w.batch())},
		{"write: Send", w.baton.repeat(send), single},
		{"write: SendOnce", w.baton.repeat(sendOnce), single},
		{"write: Send, concurrent", w.concurrently(send), batch},
		{"write: SendOnce, concurrent", w.concurrently(sendOnce), batch},
		{"write: shop offer", w.offers, batch},
		{"write: shop purchase", submit(w.batch(), buy), batch},
	}
}

// concurrently measures one call of f, among as many simultaneous calls as a batch has transactions.
func (w *world) concurrently(f func(i int) error) job {
	return w.baton.repeat(func(round int) error {
		errs := make([]error, w.batch())
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { errs[i] = f(round*len(errs) + i) })
		}
		wg.Wait()
		return errors.Join(errs...)
	}).per(w.batch())
}

// lifecycleRows start nodes, and upgrade the application. The upgrade disables the shop's messages, so it comes last.
func (w *world) lifecycleRows(ctx context.Context) []row {
	follower := w.baton.nodes[2]
	postgresStart := reference{"PostgreSQL's start", func() (Cost, error) { return w.postgresStart, nil }}
	exec := func(sql string) func() error { return func() error { return discard(w.db.Exec(ctx, sql)) } }
	move := w.postgres.single(exec("WITH gone AS (DELETE FROM lots RETURNING *) INSERT INTO moved SELECT * FROM gone")).
		after(exec("CREATE TABLE moved (LIKE lots INCLUDING ALL); CREATE INDEX ON moved (substr(value, 12, 64), id)"))
	return []row{
		{"start: first, per node", w.firstStart, reference{"PostgreSQL's COPY of the accounts", w.copyAccounts}},
		{"start: restart", w.start(ctx, w.baton.on(follower), nil).after(stop(ctx, follower)), postgresStart},
		{
			"migration: per entry and node",
			w.baton.single(func() error { return w.migrate(ctx) }).per(len(w.offered) * len(w.baton.nodes)),
			newReference("PostgreSQL's DELETE and INSERT", move.per(len(w.offered))),
		},
	}
}

// migrate upgrades the shop, and waits until it has moved its lots.
func (w *world) migrate(ctx context.Context) error {
	from, err := w.client.ReadIndex(ctx)
	if err != nil {
		return err
	}
	config := w.baton.nodes[0].Config
	_, err = runCommand(ctx, w.Binary, "upgrade", "propose", "--to", "shop-2", "--wait", "2m", "--config", config)
	if err != nil {
		return err
	}
	for _, err := range w.client.AppEvents(ctx, from, client.AppFilter{Types: []string{chain.EventMigrated}}) {
		return err
	}
	return ctx.Err()
}
