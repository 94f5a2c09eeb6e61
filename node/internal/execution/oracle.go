package execution

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/raftify/core"
)

// maxFetches limits the number of concurrent calls to the application's Fetch method. maxClientFetches is the limit
// for a single client.
const (
	maxFetches       = 256
	maxClientFetches = maxFetches * 3 / 4
)

// oracleFetch is a running fetch of one oracle response. The transactions that depend on it stay marked as taken in the
// mempool until the fetch finishes, so that they do not delay any block (internals/execution.md L3).
type oracleFetch struct {
	request string
	group   block.Hash // see [statemachine.TxResult.Group]
	client  fairshare.Client
	// txs contains the transaction that needs the response, followed by later transactions from the same account. If
	// those stayed in the mempool, they would expire while waiting for the first transaction's nonce.
	txs []*statemachine.Tx
}

// responsesFor returns the oracle responses fetched so far for txs, keyed by transaction hash.
func (p *txPool) responsesFor(txs []*statemachine.Tx) map[block.Hash][]statemachine.OracleResponse {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.responses) == 0 {
		return nil
	}
	found := map[block.Hash][]statemachine.OracleResponse{}
	for _, tx := range txs {
		if responses := p.responses[tx.Hash()]; responses != nil {
			found[tx.Hash()] = slices.Clone(responses)
		}
	}
	return found
}

// park removes the transactions that are waiting for an oracle response from a proposal, and returns the fetches
// that the caller must start. Each account runs at most one fetch at a time.
func (p *txPool) park(from *proposal) (begin []oracleFetch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if from.on.term != p.term {
		return nil // the term is over, so resolve will return all the transactions to the pool
	}
	kept := 0
	for i, tx := range from.txs {
		r := from.results[i]
		switch l := p.loading[tx.Sender()]; {
		case l != nil && (r.Outcome == statemachine.OutcomeLoading || r.Outcome == statemachine.OutcomeNonceTooHigh):
			p.parkTx(l, tx)
		case r.Outcome == statemachine.OutcomeLoading:
			l = &oracleFetch{request: r.Request, group: r.Group}
			if attempts := p.copies[tx.Hash()]; len(attempts) > 0 {
				l.client = attempts[0].Client
			}
			if p.parkTx(l, tx) {
				p.txs.Park(tx)
				p.loading[tx.Sender()] = l
				begin = append(begin, *l)
			}
		default:
			from.txs[kept] = tx
			from.results[kept] = r
			kept++
		}
	}
	from.txs = from.txs[:kept]
	from.results = from.results[:kept]
	return begin
}

// parkTx parks tx until its account's oracle fetch l finishes. If tx cannot be parked, parkTx drops it and returns
// false; the forwarding nodes will then ask about it and resend it. The caller holds the lock.
//
// Parked transactions cannot be evicted, and may occupy the pool for a long time: each response releases all of them,
// but the next one may need a fetch too. They are therefore limited to half of the pool per client, and three quarters
// in total.
func (p *txPool) parkTx(l *oracleFetch, tx *statemachine.Tx) bool {
	weight, room := p.weight(tx), p.limits.MempoolBytes
	if len(l.txs) > 0 && tx.Nonce() == l.txs[0].Nonce() || len(l.txs) > p.limits.BlockTxs ||
		p.totalParked > 0 && (p.parked[l.client]+weight > room/2 || p.totalParked+weight > room/4*3) {
		p.txs.Drop(tx.Hash())
		p.forget(tx.Hash())
		return false
	}
	l.txs = append(l.txs, tx)
	p.parked[l.client] += weight
	p.totalParked += weight
	return true
}

// weight returns the number of bytes that tx counts for against the pool's capacity; see [fairshare.NewBacklog].
func (p *txPool) weight(tx *statemachine.Tx) int {
	return max(tx.Size(), p.limits.MempoolBytes/p.limits.MempoolTxs)
}

// responsesSize estimates how many bytes the oracle responses take up in a block.
func responsesSize(responses ...statemachine.OracleResponse) (bytes int) {
	for _, a := range responses {
		bytes += len(a.Request) + base64.StdEncoding.EncodedLen(len(a.Data))
	}
	return bytes
}

// onOracleResponse records the oracle response for tx and returns the parked transactions to the pool. It does nothing
// if this node is no longer the leader of term.
//
// A response can be a thousand times larger than its transaction, so it counts against the pool's size limit and the
// chain's growth limit. If it does not fit, the fetch is recorded as failed, and onOracleResponse returns
// [mempool.ErrFull] or [mempool.ErrGrowthLimit].
func (p *txPool) onOracleResponse(term core.Term, tx *statemachine.Tx, a statemachine.OracleResponse) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.loading[tx.Sender()]
	if term != p.term || l == nil || l.txs[0] != tx || l.request != a.Request {
		return nil
	}
	earlier := p.responses[tx.Hash()]
	switch size, own := responsesSize(a), responsesSize(earlier...); {
	case a.Failed:
	case p.responseBytes+size > p.limits.MempoolBytes:
		err = mempool.ErrFull
	case p.growth != nil && !p.growth.Admits(own+size, p.txs.BytesOf(l.client)+p.responseBytes-own):
		err = mempool.ErrGrowthLimit
	}
	if err != nil {
		a = statemachine.OracleResponse{Request: a.Request, Failed: true}
	}
	p.responses[tx.Hash()] = append(earlier, a)
	p.responseBytes += responsesSize(a)
	delete(p.loading, tx.Sender())
	for _, waiting := range l.txs {
		p.parked[l.client] -= p.weight(waiting)
		p.totalParked -= p.weight(waiting)
	}
	if p.parked[l.client] == 0 {
		delete(p.parked, l.client)
	}
	p.txs.Return(l.txs)
	return err
}

// fetchLogSampler rate-limits the logging of failed oracle fetches, because any client may be able to trigger them.
func fetchLogSampler() zerolog.Sampler {
	return &zerolog.BurstSampler{Burst: 10, Period: 10 * time.Second}
}

// runOracleFetch fetches an oracle response as the leader of term, and then returns the waiting transactions to the
// pool.
func (e *Engine) runOracleFetch(ctx context.Context, term core.Term, version string, l oracleFetch) {
	tx := l.txs[0]
	a, err := e.fetchOracle(fairshare.WithClient(ctx, l.client), version, l)
	if ctx.Err() != nil {
		return // the node is stopping
	}
	e.report.recordFetch(err)
	if err != nil {
		a = statemachine.OracleResponse{Request: l.request, Failed: true}
	}
	if err = errors.Join(err, e.pool.onOracleResponse(term, tx, a)); err != nil {
		e.fetchLog.Warn().Err(err).Stringer("tx", tx.Hash()).Str("request", l.request).
			Msg("failed to fetch oracle response; rejecting the transaction")
	}
}

// fetchOracle calls the application's Fetch, and gives up after [chain.FetchTimeout]. A Fetch call that hangs continues
// to occupy one of the maxFetches slots.
func (e *Engine) fetchOracle(ctx context.Context, version string, l oracleFetch) (statemachine.OracleResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, chain.FetchTimeout)
	defer cancel()
	leave, err := e.fetchGate.Enter(ctx, 1)
	if err != nil {
		return statemachine.OracleResponse{}, fmt.Errorf(
			"oracle fetch timed out after %v: the client has too many active fetches", chain.FetchTimeout)
	}
	defer leave()
	type result struct {
		response statemachine.OracleResponse
		err      error
	}
	done := make(chan result, 1)
	for place := e.fetches; ; {
		select {
		case place <- struct{}{}:
			place = nil
			go func() {
				defer func() { <-e.fetches }()
				if s, tx := e.cfg.Supervisor, l.txs[0]; s != nil {
					slot := s.Begin(tx.PoisonID(version), "an oracle fetch for message type "+tx.Types(), rankNew)
					defer s.End(slot)
					s.SetGroup(slot, l.group, true)
				}
				a, err := e.cfg.Executor.Fetch(ctx, version, e.cfg.AppSection, l.request)
				done <- result{a, err}
			}()
		case r := <-done:
			return r.response, r.err
		case <-ctx.Done():
			return statemachine.OracleResponse{},
				fmt.Errorf("oracle fetch timed out after %v (fetches in progress: %d)",
					chain.FetchTimeout, len(e.fetches))
		}
	}
}
