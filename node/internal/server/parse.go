package server

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

const (
	// parseBytes is how many bytes of one client's transactions are decoded and verified at a time, for each core. That
	// takes about 10 ms, and every other goroutine of the node may have to wait as long.
	parseBytes = 128 << 10
	// forgerTime is how long a client shares no batch of signatures after a bad one. Further bad ones extend the
	// time to at most twice as much.
	forgerTime = 10 * time.Second
)

// Parser checks transactions without the state, and verifies their signatures. It is a [*chain.Executor].
type Parser interface {
	// ParseRequest verifies the signatures in one batch with those of concurrent requests.
	ParseRequest(raw []*block.Tx) []chain.Parsed
	// ParseAll verifies the signatures in batches of their own.
	ParseAll(raw []*block.Tx) []chain.Parsed
}

// newForgers returns the limiter that counts the requests with bad signatures.
func newForgers() *limiter {
	return &limiter{
		cost: forgerTime, burst: 2 * forgerTime, max: maxTracked, current: map[fairshare.Client]time.Time{},
	}
}

// parse parses the transactions of one request. Their signatures share a batch with those of other requests, unless
// the client has sent a bad one in the last 10 to 20 seconds. A bad signature makes its batch three times as slow, and
// only its sender should wait for that.
func (s *Server) parse(client fairshare.Client, raw []*block.Tx) []chain.Parsed {
	var parsed []chain.Parsed
	if s.forgers.inUse(time.Now(), client) {
		parsed = s.parser.ParseAll(raw)
	} else {
		parsed = s.parser.ParseRequest(raw)
	}
	forged := func(p chain.Parsed) bool { return p.Fault != nil && p.Fault.Kind == chain.BadSignature }
	if slices.ContainsFunc(parsed, forged) {
		s.forgers.allow(time.Now(), client)
	}
	return parsed
}
