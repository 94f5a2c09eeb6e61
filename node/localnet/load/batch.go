package load

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// A batch has just enough signatures and bytes for a node with the production settings to spread it over its cores, and
// for a leader to build its block early.
const (
	batchPayments       = 32
	transfersPerPayment = 8
)

// SendBatch sends a batch of payments with several transfers each from a dedicated account, and retries them until they
// are final. The payments are recorded in [Load.BatchOps].
//
// SendBatch returns immediately, and Finish waits for the responses. It does nothing if all of the Config.Bursts
// accounts are busy, or have spent their funds after about 3,900 batches each. It must be called between Start and
// Finish.
func (l *Load) SendBatch() {
	if b := l.takeIdle(); b != nil {
		l.writers.Go(func() {
			if (b.nonce+batchPayments)*transfersPerPayment > l.cfg.Balance {
				return
			}
			if err := b.sendBatch(); err == nil {
				b.release()
			} else if b.ctx.Err() == nil {
				l.reportViolation("I16: a batch of account %d failed: %v", b.account, err)
			}
		})
	}
}

// BatchOps returns the payments of [Load.SendBatch]. They are kept apart from [Load.Ops] and [Load.Acks], so that they
// neither distort the measured latencies nor count as service to the ordinary clients.
func (l *Load) BatchOps() []Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.batchOps)
}

// nextBatch signs the account's next batch. All batches pay the same recipients, so they do not grow the state.
func (b *burstAccount) nextBatch() ([]*block.Tx, error) {
	chain, err := b.chain()
	if err != nil {
		return nil, err
	}
	txs := make([]*block.Tx, batchPayments)
	for i := range txs {
		transfers := make([]client.Transfer, transfersPerPayment)
		for k := range transfers {
			to := sha256.Sum256(fmt.Append(nil, "baton/chaos/batch recipient ", i, k))
			transfers[k] = client.Transfer{To: to[:], Amount: "1"}
		}
		tx, err := client.BuildTransfer(chain, b.l.Accounts[b.account].Key, b.nonce, transfers...)
		if err != nil {
			return nil, err
		}
		txs[i] = tx
		b.nonce++
	}
	return txs, nil
}

// sendBatch resends the payments of a new batch until all are final. After a leader change, a node may reject a payment
// for as long as an earlier nonce is missing.
func (b *burstAccount) sendBatch() error {
	l, first := b.l, b.nonce
	txs, err := b.nextBatch()
	if err != nil {
		return err
	}
	cl, err := l.client(b.account)
	if err != nil {
		return err
	}
	ops := make([]Op, len(txs))
	for i, tx := range txs {
		ops[i] = Op{
			Client: b.account, Group: l.cfg.Groups, Kind: Transfer, Account: b.account, Nonce: first + uint64(i),
			Hash: tx.Hash(), Call: l.now(),
		}
	}
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.batchOps = append(l.batchOps, ops...)
	}()
	for open := ops; ; { // open starts at the first payment that is not final
		try, cancel := context.WithTimeout(b.ctx, retryInterval)
		outcomes := cl.SubmitAll(try, txs[len(txs)-len(open):], api.WaitFinal)
		cancel()
		for i, o := range outcomes {
			switch op := &open[i]; {
			case o.Err == nil && op.Outcome != Done:
				op.Outcome, op.Receipt, op.Return = Done, o.Receipt, l.now()
			case o.Err != nil && !isTimeout(o.Err) && !isNonceTooHigh(o.Err, op.Nonce):
				return o.Err
			}
		}
		next := slices.IndexFunc(open, func(op Op) bool { return op.Outcome != Done })
		if next < 0 {
			return nil
		}
		open = open[next:]
		select {
		case <-time.After(100 * time.Millisecond):
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
	}
}
