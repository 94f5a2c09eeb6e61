package server

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

const (
	// parseBytes limits how many bytes of one client's transactions are decoded and verified concurrently, per core.
	// Processing this many bytes takes about 10 ms, during which any other goroutine of the node may have to wait for
	// a core.
	parseBytes = 128 << 10
	// forgerPenalty is how long a client's signatures are verified separately from other clients' after it sends an
	// invalid signature. Further invalid signatures extend the period, up to 2*forgerPenalty.
	forgerPenalty = 10 * time.Second
)

// Parser performs the stateless checks on transactions, including signature verification. [*statemachine.Executor]
// implements it.
type Parser interface {
	// ParseRequest parses raw, and verifies its signatures in a batch shared with concurrent requests.
	ParseRequest(raw []*block.Tx) []statemachine.ParseResult
	// ParseAll parses raw, and verifies its signatures in batches that are not shared with other requests.
	ParseAll(raw []*block.Tx) []statemachine.ParseResult
}

// newBadSignatureLimiter returns the limiter that tracks which clients have recently sent an invalid signature.
func newBadSignatureLimiter() *rateLimiter {
	return &rateLimiter{
		cost: forgerPenalty, burst: 2 * forgerPenalty, max: maxTracked, current: map[fairshare.Client]time.Time{},
	}
}

// parseTxs parses the transactions of one request. Their signatures are batch-verified together with other requests'
// signatures, unless the client has sent an invalid signature in the last 10 to 20 seconds. An invalid signature makes
// its batch three times slower, and only its sender should pay that cost.
func (s *Server) parseTxs(client fairshare.Client, raw []*block.Tx) []statemachine.ParseResult {
	var parsed []statemachine.ParseResult
	if s.forgers.isRefilling(time.Now(), client) {
		parsed = s.parser.ParseAll(raw)
	} else {
		parsed = s.parser.ParseRequest(raw)
	}
	forged := func(p statemachine.ParseResult) bool {
		return p.Fault != nil && p.Fault.Kind == statemachine.BadSignature
	}
	if slices.ContainsFunc(parsed, forged) {
		s.forgers.allow(time.Now(), client)
	}
	return parsed
}
