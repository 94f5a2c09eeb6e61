package execution

import (
	"context"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// poisonTxs are transactions that would stop the cluster: nodes get different results, or die. As a leader this node
// rejects them, as any transaction that it keeps out of its pool (PROTOCOL T3). Migrations are among them, too, see
// trialHash. Safe for concurrent use.
type poisonTxs struct {
	mu     sync.Mutex
	reason map[block.Hash]string
}

// maxPoison bounds the memory. When it is reached, all are forgotten: they are found again.
const maxPoison = 1024

func (s *poisonTxs) add(tx block.Hash, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reason == nil || len(s.reason) >= maxPoison {
		s.reason = map[block.Hash]string{}
	}
	s.reason[tx] = reason
}

// refuse returns the function for [chain.BuildSpec], nil while there are no poison transactions.
func (s *poisonTxs) refuse() func(tx block.Hash) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.reason) == 0 {
		return nil
	}
	return s.find
}

// find returns the reason why a transaction is poison, "" if it is not.
func (s *poisonTxs) find(tx block.Hash) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reason[tx]
}

// mismatch is a block that this node cannot reproduce.
type mismatch struct {
	parent *chain.State
	block  *block.Block
	first  *chain.Recording
}

// explainFor and explainTimes bound how long and how often the engine executes a block again to find out why it cannot
// reproduce it. The cluster may need this node.
const (
	explainFor   = 100 * time.Millisecond
	explainTimes = 200
)

// explain finds out whether the application is the reason why this node cannot reproduce a block: it executes the block
// again and compares the results. Before this node can build a block, it has found the transaction.
func (e *Engine) explain(m *mismatch) {
	var err error
	if m.first, err = e.cfg.Executor.Record(m.parent, m.block); err != nil {
		return // the state was pruned, or is damaged, which others find out
	}
	for times, begun := 1, time.Now(); ; times++ {
		if done := e.compare(m); done || times == explainTimes || time.Since(begun) > explainFor {
			if !done {
				e.postponeScheduled(m.block)
				select {
				case e.unexplained <- m:
				default: // an earlier one waits already
				}
			}
			return
		}
	}
}

// compare executes a block again. It returns true if the result is another one, or if there is none.
func (e *Engine) compare(m *mismatch) bool {
	second, err := e.cfg.Executor.Record(m.parent, m.block)
	if err != nil {
		return true
	}
	d := m.first.Compare(second)
	if d == nil {
		return false
	}
	// Clients wait behind scheduled messages. With one for each election, many would stop the chain
	// (PROTOCOL W3).
	for _, tx := range append(m.first.DifferingScheduled(second), d.Tx) {
		e.poison.add(tx,
			"the application is not deterministic: nodes would get different results for this transaction")
	}
	e.cfg.Logger.Error().Uint64("height", uint64(d.Height)).Stringer("tx", d.Tx).Str("key", d.Key).
		Str("first", d.First).Str("second", d.Second).
		Msg("the application is not deterministic: two executions of a transaction on this node differ")
	return true
}

// explainLater tries once more when the clock has gone on to the next second, since an application may have read it.
func (e *Engine) explainLater(ctx context.Context) {
	for {
		select {
		case m := <-e.unexplained:
			now := time.Now()
			select {
			case <-time.After(now.Truncate(time.Second).Add(time.Second).Sub(now)):
			case <-ctx.Done():
				return
			}
			if !e.compare(m) {
				e.cfg.Logger.Error().Uint64("height", uint64(m.block.Header.Height)).Str("proposer",
					m.block.Header.Proposer).
					Msg("this node gets the same result again for the block that it cannot reproduce: " +
						"compare the programs and the memory of this node and the proposer")
			}
		case <-ctx.Done():
			return
		}
	}
}
