package evm

import (
	"context"
	"fmt"
	"maps"
	"math"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/ethwire"
)

const (
	// cheapRequests is the number of requests up to which a search is repeated, instead of keeping its logs. Logs that
	// are read again cannot be outdated by a reorg.
	cheapRequests = 32
	// firstCheckDepth is the number of blocks after which a backward scan first checks that it has missed nothing. It is
	// within the 128 blocks for which every node keeps the state.
	firstCheckDepth = 64
)

// eventSearch finds the logs of the contract's events at one provider, and keeps its progress from one call to the
// next. Nothing that it keeps is trusted: the caller verifies the logs against the contract's running hash.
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
	found       uint64 // the number of logs found
	latestBlock uint64 // the block of the latest log found, or 0
	origin      uint64 // the block at which a forward scan started, or 0
	succeeded   bool

	top, checkDepth uint64 // a backward scan starts at block top, and checks for gaps again at this depth
}

// find returns the logs for q, in order. It returns [ErrNoLog] if the provider lacks one.
func (s *eventSearch) find(ctx context.Context, p *provider, q eventQuery) (logs []ethwire.Log, err error) {
	maps.DeleteFunc(s.logs, func(id uint64, _ ethwire.Log) bool { return id <= q.after || id > q.after+maxEvents })
	if len(s.logs) == 0 && !s.scan.isSearchingFor(q.after+1) {
		s.logs, s.requests = map[uint64]ethwire.Log{}, 0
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
		first:   first, last: q.last, total: q.total, top: q.end, checkDepth: firstCheckDepth,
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

// advance makes the scan's next request.
func (s *eventSearch) advance(ctx context.Context, p *provider) error {
	scan := s.scan
	if scan.done() || scan.hasMissedLog(ctx, p) {
		return fmt.Errorf("%w for events %d to %d", ErrNoLog, scan.first, scan.last)
	}
	logs, err := scan.next(ctx, p)
	if err != nil {
		return err
	}
	s.requests++
	for _, l := range logs {
		s.logs[contract.EventID(&l)] = l
		scan.found++
		scan.latestBlock = max(scan.latestBlock, uint64(l.BlockNumber))
	}
	return nil
}

// hasMissedLog reports whether a backward scan has passed an event without finding its log, as happens if a lagging
// server returns an empty list. The scan would otherwise continue to the contract's first block, which can take days.
// It asks the contract each time the depth has doubled, and learns nothing if the provider has pruned that state.
func (s *eventScan) hasMissedLog(ctx context.Context, p *provider) bool {
	depth := s.top + 1 - s.end
	if !s.backward || depth < s.checkDepth {
		return false
	}
	s.checkDepth = 2 * depth
	below, err := p.history(ctx, s.address, math.MaxUint64, s.end-1)
	return err == nil && max(below.Events, s.first-1)+s.found < s.last
}
