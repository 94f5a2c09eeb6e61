package evm

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// logScan searches a range of blocks for a contract's logs, one request at a time. It keeps its position after an
// error, because a provider that allows five blocks per request needs ten thousand requests for a week.
type logScan struct {
	address   ethsig.Address
	topics    contract.Topics
	from, end uint64 // the blocks that remain, excluding end
	backward  bool

	advanced bool // the previous request has succeeded
}

func (s *logScan) done() bool { return s.from >= s.end }

// next searches the next blocks, and returns their logs in chain order. It tolerates one failure after each success,
// so that a long scan fails only if the provider does.
func (s *logScan) next(ctx context.Context, p *provider) ([]ethwire.Log, error) {
	for {
		blocks := min(s.end-s.from, p.span.get())
		from := s.from
		if s.backward {
			from = s.end - blocks
		}
		logs, err := p.logs(ctx, s.address, s.topics, from, from+blocks-1)
		if err == nil {
			p.span.accept(blocks)
			if s.advanced = true; s.backward {
				s.end -= blocks
			} else {
				s.from += blocks
			}
			return logs, nil
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("the search of the logs is still under way at block %d: %w", from, err)
		}
		// There is no standard error for a range that is too long, and a provider may also just time out.
		kind := kindOf(err)
		tooLong := kind == unrecognized || errors.Is(err, errRangeTooLong) || errors.Is(err, errTooLarge)
		if blocks > 1 && (tooLong || kind == temporary) {
			p.span.refuse(blocks)
		}
		if blocks > 1 && tooLong {
			continue
		}
		if !s.advanced {
			return nil, err
		}
		s.advanced = false
	}
}

// maxOutage is how long [logScan.nextPatiently] waits for a provider to recover.
const maxOutage = time.Minute

// nextPatiently is like [logScan.next], for a caller that loses its progress if it returns an error. Once the scan has
// made progress, it waits for the end of a short outage.
func (s *logScan) nextPatiently(ctx context.Context, p *provider) ([]ethwire.Log, error) {
	patient, started := s.advanced, time.Now()
	for {
		logs, err := s.next(ctx, p)
		if err == nil || !patient || time.Since(started) > maxOutage || !wait.Sleep(ctx, time.Second) {
			return logs, err
		}
	}
}

// logs returns the matching logs in blocks from through to. It returns an error if the provider's response contains a
// log that does not match the filter, is out of order, or was removed by a reorg.
func (p *provider) logs(ctx context.Context, address ethsig.Address, topics contract.Topics, from, to uint64,
) (logs []ethwire.Log, err error) {
	if err := p.call(ctx, &logs, "eth_getLogs", map[string]any{
		"address": address, "topics": topics, "fromBlock": ethwire.Quantity(from), "toBlock": ethwire.Quantity(to),
	}); err != nil {
		return nil, err
	}
	for i := range logs {
		at := uint64(logs[i].BlockNumber)
		if logs[i].Address != address || logs[i].Removed || at < from || at > to || !topics.Match(&logs[i]) {
			return nil, errors.New("the provider returned a log for the wrong contract, block or topic")
		}
		from = at
	}
	return logs, nil
}

const (
	initialSpan = 2000
	maxSpan     = 100_000
	// spanProbeInterval is the number of successful requests after which a longer range is tried again. A refusal may
	// have been caused by the number of logs, or by a passing fault.
	spanProbeInterval = 64
)

// logSpan finds the longest block range that a provider accepts for eth_getLogs. It is safe for concurrent use.
type logSpan struct {
	mu        sync.Mutex
	blocks    uint64 // the length to request, or 0 before the first request
	accepted  uint64 // the latest full length that has succeeded
	refused   uint64 // the latest length that has failed, or 0 if it is forgotten
	successes int    // since that failure
}

func (s *logSpan) get() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocks == 0 {
		s.blocks = initialSpan
	}
	return s.blocks
}

// accept records a successful request. After one of the full length, the next is up to a quarter longer, but at most
// halfway to the refused length.
func (s *logSpan) accept(blocks uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.successes++; s.successes == spanProbeInterval {
		s.refused = 0
	}
	if blocks != s.blocks {
		return
	}
	s.accepted, s.blocks = blocks, min(blocks+blocks/4+1, maxSpan)
	if s.refused > blocks {
		s.blocks = min(s.blocks, (blocks+s.refused)/2)
	}
}

// refuse records that a range of more than one block was too long.
func (s *logSpan) refuse(blocks uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.accepted >= blocks {
		s.accepted = 0
	}
	s.blocks, s.refused, s.successes = max(blocks/2, s.accepted), blocks, 0
}
