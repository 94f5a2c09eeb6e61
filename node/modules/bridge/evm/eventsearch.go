package evm

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

const (
	// cheapRequests is the number of requests up to which a search is repeated, instead of keeping its logs. Logs that
	// are read again cannot be outdated by a reorg.
	cheapRequests = 32
	// A backward scan searches the latest part of its blocks again each time that its depth has doubled, starting at
	// firstRecheckDepth. recheckDivisor determines the size of that part.
	firstRecheckDepth = 64
	recheckDivisor    = 8
)

// eventSearch finds the logs of the contract's events at one provider, and keeps its progress from one call to the
// next. The caller verifies the logs against the contract's running hash.
//
// The contract does not record where an event is. A search therefore runs backward from the latest block, which takes
// as long as the reader has been away. The further batches of a backlog follow the first, so their search runs forward.
type eventSearch struct {
	logs     map[uint64]ethwire.Log // by event id
	requests int                    // made to find those logs
	scan     *eventScan             // the latest scan, or nil
}

// eventQuery asks for the events with ids after+1 through last, in blocks start through end.
type eventQuery struct {
	contract    ethsig.Address
	after, last uint64
	total       uint64 // the number of events up to block end
	start, end  uint64
}

// eventScan is a scan for the events with ids first through last.
type eventScan struct {
	logScan
	first, last uint64
	total       uint64 // the number of events when the scan started
	latestBlock uint64 // the block of the latest log found, or 0
	origin      uint64 // the block at which a forward scan started, or 0
	succeeded   bool

	top          uint64  // the block at which a backward scan started
	recheck      logScan // the blocks that it is searching again
	recheckDepth uint64  // the depth at which it does so next
}

// find returns the logs for q, in order. It returns [ErrNoLog] if the provider lacks one.
func (s *eventSearch) find(ctx context.Context, p *provider, q eventQuery) (logs []ethwire.Log, err error) {
	maps.DeleteFunc(s.logs, func(id uint64, _ ethwire.Log) bool { return id <= q.after || id > q.after+maxEvents })
	if len(s.logs) == 0 && !s.scan.isSearchingFor(q.after+1) {
		s.logs, s.requests = map[uint64]ethwire.Log{}, 0
	}
	if err := s.checkKeptLogs(ctx, p, q); err != nil {
		return nil, err
	}
	for id := q.after + 1; id <= q.last; id++ {
		if _, ok := s.logs[id]; !ok && !s.scan.isSearchingFor(id) {
			s.scan = s.newScan(q, id)
		}
		for s.logs[id].Topics == nil {
			if err := s.advance(ctx, p); err != nil {
				return nil, err
			}
		}
		logs = append(logs, s.logs[id])
	}
	if s.scan != nil {
		s.scan.succeeded = true
	}
	if s.requests <= cheapRequests {
		clear(s.logs)
	}
	return logs, nil
}

func (s *eventScan) isSearchingFor(id uint64) bool {
	return s != nil && !s.succeeded && s.first <= id && id <= s.last
}

// newScan returns a scan for the events of q from id first.
func (s *eventSearch) newScan(q eventQuery, first uint64) *eventScan {
	scan := &eventScan{
		logScan: logScan{address: q.contract, topics: contract.EventTopics(first, q.last), end: q.end + 1},
		first:   first, last: q.last, total: q.total, top: q.end, recheckDepth: firstRecheckDepth,
	}
	switch old := s.scan; {
	case old == nil || first < old.first || first > old.total:
	case old.last < first && old.latestBlock > 0:
		scan.origin = old.latestBlock
	default: // the same batch is read again, or the old scan has found nothing
		scan.origin = old.origin
	}
	scan.from, scan.backward = max(q.start, scan.origin), scan.origin == 0
	return scan
}

// checkKeptLogs returns [ErrNoLog] if the latest log of a finished search has left its block. The running hash does not
// cover block numbers, so it would not show that a reorg has only moved an event.
func (s *eventSearch) checkKeptLogs(ctx context.Context, p *provider, q eventQuery) error {
	if len(s.logs) == 0 || !s.scan.succeeded {
		return nil
	}
	id := slices.Max(slices.Collect(maps.Keys(s.logs)))
	at := uint64(s.logs[id].BlockNumber)
	logs, err := p.logs(ctx, q.contract, contract.EventTopics(id, id), at, at)
	if err == nil && len(logs) == 0 {
		return fmt.Errorf("%w for event %d", ErrNoLog, id)
	}
	return err
}

// advance makes the scan's next request.
func (s *eventSearch) advance(ctx context.Context, p *provider) error {
	scan := s.scan
	if scan.done() {
		return fmt.Errorf("%w for events %d to %d", ErrNoLog, scan.first, scan.last)
	}
	logs, err := scan.part().next(ctx, p)
	if err != nil {
		return err
	}
	s.requests++
	for _, l := range logs {
		s.logs[contract.EventID(&l)] = l
		scan.latestBlock = max(scan.latestBlock, uint64(l.BlockNumber))
	}
	return nil
}

// part returns the blocks to search next. A backward scan keeps returning to blocks that it has passed, because a
// lagging server returns an empty list instead of an error. One such response would otherwise send the scan on to the
// contract's first block, which can take days.
func (s *eventScan) part() *logScan {
	if depth := s.top + 1 - s.end; s.backward && depth >= s.recheckDepth {
		s.recheck, s.recheckDepth = s.logScan, 2*depth
		s.recheck.from, s.recheck.end = s.top+1-depth/recheckDivisor, s.top+1
	}
	if !s.recheck.done() {
		return &s.recheck
	}
	return &s.logScan
}
