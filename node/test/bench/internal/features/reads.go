package features

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/client"
)

// readRows are the Go client's reads.
func (w *world) readRows(ctx context.Context) []row {
	c, repeat := w.client, w.baton.repeat
	account := func(i int) error { return discard(c.Account(ctx, w.account(i))) }
	entry := func(i int) error { return discard(c.MapEntry(ctx, "lots", w.lot(i))) }
	signature := ed25519.Sign(w.keys[0], nil)
	withSignature := func(read func(int) error) reference {
		return newReference("the plain read and one Ed25519 check", repeat(func(i int) error {
			ed25519.Verify(sender(0), nil, signature)
			return read(i)
		}))
	}
	etcdGet := newReference("etcd get", w.etcd.repeat(func(i int) error {
		return discard(w.kv.Get(ctx, w.accountHex(i%maxEtcdPuts)))
	}).after(func() error { return w.put(ctx, "", 0, maxEtcdPuts, w.transferMessage(0)) }))
	page := fmt.Sprint(" LIMIT ", w.page())
	return []row{
		{
			"read: account, local", repeat(func(i int) error { return discard(c.AccountLocal(ctx, w.account(i))) }),
			w.selectRow(ctx, "SELECT nonce::text, balances FROM accounts WHERE key = $1", w.accountHex),
		},
		{"read: account, linearizable", repeat(account), etcdGet},
		{"read: account with proof", w.provenAccount(ctx).job, withSignature(account)},
		{"read: map entry, linearizable", repeat(entry), etcdGet},
		{"read: map entry with proof", w.provenEntry(ctx).job, withSignature(entry)},
		{"read: map page", w.mapPage(ctx).job, w.selectLots(ctx, "ORDER BY id"+page)},
		{
			"read: index page",
			repeat(w.entries(ctx, client.Selection{Index: "price", Prefix: "gold", Limit: w.page()})),
			w.selectLots(ctx, "WHERE asset = 'gold' ORDER BY price, id"+page),
		},
		{"read: whole map", w.scan(ctx, ""), w.selectLots(ctx, "ORDER BY id")},
		{"read: whole index", w.scan(ctx, "price"), w.selectLots(ctx, "ORDER BY asset, price, id")},
		{
			"read: application query",
			repeat(func(int) error {
				return c.Query(ctx, "offers", url.Values{"asset": {"silver"}}, new([]shop.Listing))
			}),
			w.selectLots(ctx, "WHERE asset = 'silver' ORDER BY price, id"),
		},
		{
			"read: old receipt", repeat(func(i int) error { return discard(c.Receipt(ctx, w.payment(i).Hash)) }),
			w.selectRow(ctx, "SELECT height::text, events FROM txs WHERE hash = $1", w.paymentHash),
		},
		{
			"read: verified receipt", repeat(func(i int) error { return c.VerifyReceipt(ctx, w.payment(i)) }),
			w.provenAccount(ctx),
		},
		{
			"read: block range, per transaction", repeat(w.blockRange(ctx)).per(len(w.paid)),
			newReference("PostgreSQL, range scan", w.postgres.repeat(func(int) error {
				return query(ctx, w.db, nil, "SELECT hash, payload, signature FROM txs WHERE height <= $1 "+
					"ORDER BY height, n", int64(w.lastPaid()))
			}).per(len(w.paid))),
		},
	}
}

func (w *world) paymentHash(i int) string { return w.payment(i).Hash.String() }

// lastPaid returns the height of the last block of transfers.
func (w *world) lastPaid() block.Height { return w.paid[len(w.paid)-1].Height }

func (w *world) provenAccount(ctx context.Context) reference {
	return newReference("Go, account with proof", w.baton.repeat(func(i int) error {
		return discard(w.client.ProvenAccount(ctx, w.account(i)))
	}))
}

func (w *world) provenEntry(ctx context.Context) reference {
	return newReference("Go, map entry with proof", w.baton.repeat(func(i int) error {
		return discard(w.client.ProvenMapEntry(ctx, "lots", w.lot(i)))
	}))
}

func (w *world) mapPage(ctx context.Context) reference {
	return newReference("Go, map page", w.baton.repeat(w.entries(ctx, client.Selection{Limit: w.page()})))
}

// entries returns a function that reads the selected lots.
func (w *world) entries(ctx context.Context, s client.Selection) func(int) error {
	return func(int) error {
		for _, err := range client.Entries[string, shop.Lot](ctx, w.client, "lots", s) {
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// scan measures one read of all lots. It reads a new height, so that it cannot benefit from an earlier scan, and leaves
// out the checkpoint, whose cost depends on the earlier writes.
func (w *world) scan(ctx context.Context, index string) job {
	read := w.entries(ctx, client.Selection{Index: index})
	return w.baton.single(func() error { return read(0) }).after(func() error {
		idle := w.baton
		return errors.Join(discard(w.submit(ctx, 1, w.transferMessage)), discard(w.client.Snapshot(ctx)),
			idle.calibrate(ctx))
	})
}

// blockRange returns a function that reads all blocks of transfers.
func (w *world) blockRange(ctx context.Context) func(int) error {
	return func(int) error {
		for next, last := block.Height(1), w.lastPaid(); next <= last; {
			blocks, err := w.client.Blocks(ctx, next, int(last-next+1))
			if err != nil {
				return err
			}
			next += block.Height(len(blocks))
		}
		return nil
	}
}

// streamRows replay the blocks of transfers.
func (w *world) streamRows(ctx context.Context) []row {
	event := []byte(w.paid[0].Events)
	watch := w.etcdReplay(ctx, w.batch(), event)
	headers := w.baton.repeat(func(int) error {
		for e, err := range w.client.Events(ctx, 1) {
			if err != nil || e.Block != nil && e.Block.Height >= w.lastPaid() {
				return err
			}
		}
		return ctx.Err()
	})
	return []row{
		{"stream: headers, per block", headers.per(int(w.lastPaid())), w.etcdReplay(ctx, 1, slices.Repeat(event, 2))},
		{"stream: events, per event", w.replay(ctx, client.AppFilter{}), watch},
		{"stream: one account, per event", w.replay(ctx, client.AppFilter{Account: sender(w.batch() - 1)}), watch},
	}
}

// replay measures a stream of the transfers' events, per transfer.
func (w *world) replay(ctx context.Context, filter client.AppFilter) job {
	return w.baton.repeat(func(int) error {
		for e, err := range w.client.AppEvents(ctx, 1, filter) {
			if err != nil || e.Height >= w.lastPaid() {
				return err
			}
		}
		return ctx.Err()
	}).per(len(w.paid))
}
