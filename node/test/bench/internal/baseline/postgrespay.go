package baseline

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// maxBatch is the number of transactions at which a front end stops adding requests to a database transaction.
const maxBatch = 1024

// PostgreSQL's error codes.
const (
	uniqueViolation = "23505"
	raisedException = "P0001"
)

// request is an HTTP request that waits for the next batch.
type request struct {
	txs  []statemachine.ParseResult
	done chan []api.Outcome
}

// SubmitParsed implements server.Submitter. It always waits for the commit.
func (p *Postgres) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, _ api.Wait) []api.Outcome {
	if p.queue == nil {
		return p.commit(ctx, txs)
	}
	r := &request{txs: txs, done: make(chan []api.Outcome, 1)}
	select {
	case p.queue <- r:
	case <-ctx.Done():
	}
	select {
	case outcomes := <-r.done:
		return outcomes
	case <-ctx.Done():
		return slices.Repeat([]api.Outcome{{Err: apierror.UnknownOutcome()}}, len(txs))
	}
}

// commitBatches combines all requests that arrive during one commit into the next, much as baton fills a block.
func (p *Postgres) commitBatches(ctx context.Context) {
	for {
		var requests []*request
		var txs []statemachine.ParseResult
		for len(requests) == 0 || (len(p.queue) > 0 && len(txs) < maxBatch) {
			select {
			case r := <-p.queue:
				requests = append(requests, r)
				txs = append(txs, r.txs...)
			case <-ctx.Done():
				return
			}
		}
		outcomes := p.commit(ctx, txs)
		for _, r := range requests {
			r.done <- outcomes[:len(r.txs)]
			outcomes = outcomes[len(r.txs):]
		}
	}
}

// commit executes txs in one database transaction. If that fails, it executes them one at a time, so that an invalid
// transaction does not affect the others.
func (p *Postgres) commit(ctx context.Context, txs []statemachine.ParseResult) []api.Outcome {
	height, err := p.pay(ctx, txs)
	outcomes := make([]api.Outcome, len(txs))
	for i, tx := range txs {
		switch {
		case err == nil:
			outcomes[i].Receipt = api.Receipt{Hash: tx.Tx.Hash(), Height: height}
		case len(txs) > 1:
			outcomes[i] = p.commit(ctx, txs[i:i+1])[0]
		default:
			outcomes[i].Err = err
		}
	}
	return outcomes
}

// pay calls the SQL function of the same name, which takes one round trip including the commit. For a single
// transaction that was executed before, it returns the original height.
func (p *Postgres) pay(ctx context.Context, txs []statemachine.ParseResult) (height block.Height, err error) {
	changes := accountChanges{}
	var hashes, bodies, ids [][]byte
	for _, tx := range txs {
		if tx.Fault != nil {
			return 0, apierror.Malformed(tx.Fault.Error())
		}
		if err := changes.add(tx.Tx); err != nil {
			return 0, apierror.Rejected(err.Error())
		}
		hash := tx.Tx.Hash()
		hashes = append(hashes, hash[:])
		bodies = append(bodies, encodeTx(tx.Raw))
	}
	var nonces, debits, credits []int64
	byID := func(a, b chain.PublicKey) int { return bytes.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(changes), byID) {
		change := changes[id]
		ids = append(ids, id[:])
		nonces = append(nonces, change.nonce)
		debits = append(debits, change.debit)
		credits = append(credits, change.credit)
	}
	err = p.primary.QueryRow(ctx, "SELECT pay($1, $2, $3, $4, $5, $6)",
		hashes, bodies, ids, nonces, debits, credits).Scan(&height)
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		switch {
		case failure.Code == raisedException:
			return 0, apierror.Rejected(failure.Message)
		case failure.Code == uniqueViolation && len(txs) == 1:
			err = p.primary.QueryRow(ctx, "SELECT height FROM transactions WHERE hash = $1", hashes[0]).Scan(&height)
		}
	}
	return height, err
}

// accountChanges sums up transactions, so that the database updates each account only once.
type accountChanges map[chain.PublicKey]*accountChange

type accountChange struct {
	nonce         int64 // of the account's transaction, or -1 if the account only receives
	debit, credit int64
}

func (c accountChanges) get(id chain.PublicKey) *accountChange {
	if c[id] == nil {
		c[id] = &accountChange{nonce: -1}
	}
	return c[id]
}

// add adds a transaction. Each account may send only one. After an error, c must be discarded.
func (c accountChanges) add(tx *statemachine.Tx) error {
	from := c.get(tx.Sender())
	if from.nonce >= 0 {
		return errors.New("the batch contains two transactions from one account")
	}
	if tx.Nonce() >= math.MaxInt64 {
		return errors.New("the nonce does not fit in a bigint")
	}
	from.nonce = int64(tx.Nonce())
	for _, m := range tx.Messages() {
		t, ok := m.Value.(chain.Transfer)
		if !ok || t.Asset != chain.NativeAsset {
			return errNotPayment
		}
		amount := t.Amount.Big()
		if !amount.IsInt64() || amount.Int64() > math.MaxInt64-from.debit {
			return errOverspend
		}
		from.debit += amount.Int64()
		c.get(t.To).credit += amount.Int64()
	}
	return nil
}
