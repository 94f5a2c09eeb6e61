package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/e2e/year/billing"
	"github.com/baton-ha/baton/node/test/internal/aged"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// The roles of the application's payers. The steady payers pay throughout the scenario.
const (
	historyPayer = iota // made the payments of the aged chain
	rushPayer
	firstSteadyPayer
)

const (
	payees = 1000
	// maxPause limits the time between a steady payer's receipt and its next payment. The pause is random, because
	// payers that fall into step could all miss a short outage.
	maxPause = 600 * time.Millisecond
)

// payment identifies a transaction. Signing it again yields the same bytes, so the payers need not store them.
type payment struct {
	Payer int
	Nonce uint64
}

// invoice returns an ID that looks random, so that the invoices are scattered over the state.
func (p payment) invoice() string {
	hash := sha256.Sum256(fmt.Append(nil, p))
	return fmt.Sprintf("i%x", hash[:8])
}

func (p payment) message() json.RawMessage {
	return fmt.Appendf(nil, `{"type":"pay","invoice":%q,"to":"%s"}`, p.invoice(), aged.Account(int(p.Nonce%payees)))
}

// sign returns the payment as the aged chain contains it, without a genesis hash.
func (p payment) sign() (*block.Tx, error) {
	return client.Build(client.Chain{ID: "mychain"}, billing.Key(p.Payer), p.Nonce, 0, p.message())
}

// send submits a payment for which the payer has been waiting since the given time, and records its receipt.
func (c *cluster) send(ctx context.Context, p payment, since time.Time) (block.Height, error) {
	identity, err := c.members.Chain(ctx)
	if err != nil {
		return 0, err
	}
	tx, err := client.Build(identity, billing.Key(p.Payer), p.Nonce, 0, p.message())
	if err != nil {
		return 0, err
	}
	r, err := c.members.Submit(ctx, tx)
	if err != nil {
		return 0, fmt.Errorf("payment %v: %w", p, err)
	}
	return r.Height, record(entry{Payment: p, Receipt: receiptOf(r), Wait: time.Since(since)})
}

// pay runs the steady payers until ctx ends, or until a payment fails. They first repeat the payments that were lost.
func (c *cluster) pay(ctx context.Context, j journal) error {
	errs := make(chan error, billing.Payers)
	for payer := firstSteadyPayer; payer < billing.Payers; payer++ {
		go func() {
			since := cmp.Or(j.lastPaid(payer), time.Now()) // a restart during an outage does not end the wait
			for p := j.nextPayment(payer); ; p.Nonce++ {
				if _, err := c.send(ctx, p, since); err != nil || !wait.Sleep(ctx, rand.N(maxPause)) {
					errs <- err
					return
				}
				since = time.Now()
			}
		}()
	}
	for range billing.Payers - firstSteadyPayer {
		if err := <-errs; ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func (c *cluster) rush(ctx context.Context, j journal, blocks block.Height) error {
	var first block.Height
	for p := j.nextPayment(rushPayer); ; p.Nonce++ {
		height, err := c.send(ctx, p, time.Now())
		if first = cmp.Or(first, height); err != nil || height >= first+blocks {
			return err
		}
	}
}

// sample records receipts from all parts of the aged chain, including its first and last block.
func (c *cluster) sample(ctx context.Context) error {
	const samples = 2000
	tip, err := c.members.ReadIndex(ctx)
	if err != nil {
		return err
	}
	for i := range uint64(samples + 1) {
		p := payment{historyPayer, uint64(tip-1) * i / samples}
		tx, err := p.sign()
		if err != nil {
			return err
		}
		r, err := c.members.Receipt(ctx, tx.Hash())
		if err != nil {
			return fmt.Errorf("payment %v: %w", p, err)
		}
		if err := record(entry{Payment: p, Receipt: receiptOf(r)}); err != nil {
			return err
		}
	}
	return record(entry{Checked: time.Now()})
}
