package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/e2e/year/billing"
)

// verify checks the whole chain. The steady payers must have stopped, and the indexer must have caught up.
func (c *cluster) verify(ctx context.Context, j journal) error {
	if err := c.settle(ctx, j); err != nil {
		return err
	}
	j, err := readJournal()
	if err != nil {
		return err
	}
	a := newAudit(j)
	if err := c.readChain(ctx, a.add); err != nil {
		return err
	}
	if err := a.finish(); err != nil {
		return err
	}
	for payer := range billing.Payers {
		if err := c.verifyAccount(ctx, j.nextPayment(payer)); err != nil {
			return fmt.Errorf("payer %d: %w", payer, err)
		}
	}
	if err := c.verifyInvoices(ctx, a.paid); err != nil {
		return err
	}
	binding, excused := j.receipts()
	fmt.Printf("verified %d payments and %d receipts; %d other receipts were reported lost\n",
		len(a.paid), len(binding), len(excused))
	return nil
}

// settle completes the payment that each steady payer may have had in flight when it stopped.
func (c *cluster) settle(ctx context.Context, j journal) error {
	for payer := firstSteadyPayer; payer < billing.Payers; payer++ {
		if _, err := c.send(ctx, j.nextPayment(payer), j.lastPaid(payer)); err != nil {
			return err
		}
	}
	return nil
}

// readChain visits all blocks, and verifies their links and signatures. The nodes take turns to serve them, and must
// all end with the same block.
func (c *cluster) readChain(ctx context.Context, visit func(*client.Block) error) error {
	tip, err := c.members.Block(ctx, 0)
	if err != nil {
		return err
	}
	for n, more := 0, true; more; n++ {
		blocks, err := c.nodes[n%machines].Blocks(ctx, tip.Height+1, 1000)
		if err != nil {
			return err
		}
		for _, b := range blocks {
			if b.ParentHash != tip.Hash {
				return fmt.Errorf("block %d does not follow block %d", b.Height, tip.Height)
			}
			if err := c.members.VerifyBlock(ctx, b); err != nil {
				return err
			}
			if err := visit(b); err != nil {
				return err
			}
			tip = b
		}
		more = len(blocks) > 0
	}
	for n, node := range c.nodes {
		b, err := node.LatestBlock(ctx)
		if err != nil {
			return err
		}
		if b.Hash != tip.Hash {
			return fmt.Errorf("node%d ends with block %d (%s), not %d (%s)",
				n+1, b.Height, b.Hash, tip.Height, tip.Hash)
		}
	}
	return nil
}

// audit reconciles a chain with the journal.
type audit struct {
	missing map[receipt]payment // the binding receipts that no block has matched yet
	paid    map[string]bool     // for each invoice that the payers have paid, whether a block contains its payment
}

func newAudit(j journal) *audit {
	a := &audit{missing: map[receipt]payment{}, paid: map[string]bool{}}
	binding, _ := j.receipts()
	for _, e := range binding {
		a.missing[e.Receipt] = e.Payment
	}
	for payer := range billing.Payers {
		for nonce := range j.nextPayment(payer).Nonce {
			a.paid[payment{payer, nonce}.invoice()] = false
		}
	}
	return a
}

func (a *audit) add(b *client.Block) error {
	for i, tx := range b.Transactions {
		delete(a.missing, receipt{tx.Hash, b.Hash, b.Height, uint32(i)})
		var payload struct {
			Messages []struct{ Type, Invoice string }
		}
		if err := json.Unmarshal([]byte(tx.Payload), &payload); err != nil {
			return fmt.Errorf("block %d: %w", b.Height, err)
		}
		for _, m := range payload.Messages {
			switch paid, known := a.paid[m.Invoice]; {
			case m.Type != "pay":
			case !known:
				return fmt.Errorf("block %d pays the unknown invoice %s", b.Height, m.Invoice)
			case paid:
				return fmt.Errorf("block %d pays invoice %s a second time", b.Height, m.Invoice)
			default:
				a.paid[m.Invoice] = true
			}
		}
	}
	return nil
}

func (a *audit) finish() error {
	for r, p := range a.missing {
		return fmt.Errorf("the chain lacks %d receipts, such as payment %v in block %d", len(a.missing), p, r.Height)
	}
	for invoice, paid := range a.paid {
		if !paid {
			return fmt.Errorf("no block pays invoice %s", invoice)
		}
	}
	return nil
}

// verifyAccount checks that the state and the index have charged a payer for exactly the payments before next.
func (c *cluster) verifyAccount(ctx context.Context, next payment) error {
	key := config.PublicKey(billing.Key(next.Payer))
	account, err := c.members.ProvenAccount(ctx, key)
	if err != nil {
		return err
	}
	if want := strconv.FormatUint(billing.Funds-next.Nonce, 10); account.Balances[billing.Asset] != want {
		return fmt.Errorf("the balance is %s, not %s", account.Balances[billing.Asset], want)
	}
	for q := (api.HistoryQuery{Limit: 1000}); next.Nonce > 0; {
		page, err := c.nodes[indexer-1].AccountHistory(ctx, key, q)
		if err != nil {
			return err
		}
		for _, tx := range page.Transactions {
			if next.Nonce--; tx.Nonce != next.Nonce || tx.Sender != block.Key(key) {
				return fmt.Errorf("the index lists transaction %s in place of payment %v", tx.Hash, next)
			}
		}
		if q.Before = page.Next; q.Before == nil && next.Nonce > 0 {
			return fmt.Errorf("the index lacks the first %d payments", next.Nonce)
		}
	}
	return nil
}

// verifyInvoices checks that the state contains exactly the paid invoices, in their migrated form.
func (c *cluster) verifyInvoices(ctx context.Context, paid map[string]bool) error {
	count := 0
	for e, err := range client.Entries[string, billing.Invoice](ctx, c.members, "invoices-2", client.Selection{}) {
		if err != nil {
			return err
		}
		if !paid[e.Key] || e.Value.Reference != billing.Reference(e.Key) {
			return fmt.Errorf("the state contains the unexpected invoice %s: %+v", e.Key, e.Value)
		}
		count++
	}
	if count != len(paid) {
		return fmt.Errorf("the state contains %d invoices, not %d", count, len(paid))
	}
	return nil
}
