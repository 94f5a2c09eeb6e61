package server

import (
	"context"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// forgerTime is how long a client shares no batch of signatures after a bad one. Further bad ones extend the
// time to at most twice as much.
const forgerTime = 10 * time.Second

// newForgers returns the limiter that counts the requests with bad signatures.
func newForgers() *limiter {
	return &limiter{
		cost: forgerTime, burst: 2 * forgerTime, max: maxTracked, current: map[fairshare.Client]time.Time{},
	}
}

// submitter is the client of a request with transactions. It is the value of submitterKey in the request's context.
type submitter struct {
	client  fairshare.Client
	forgers *limiter
	leave   func() // of Server.parsing
}

type submitterKey struct{}

// Parsed lets the next request of the client be parsed. A [Backend] that does not use [ParseRequest] calls it with the
// context of SubmitAll, before it waits. Otherwise that request waits, too.
func Parsed(ctx context.Context) {
	if from, ok := ctx.Value(submitterKey{}).(submitter); ok {
		from.leave()
	}
}

// Parser is a [*chain.Executor].
type Parser interface {
	ParseRequest(raw []*block.Tx) []chain.Parsed
	ParseAll(raw []*block.Tx) []chain.Parsed
}

// ParseRequest parses the transactions of a call of [Backend.SubmitAll] with the context of that call. Their signatures
// share a batch with those of other requests, unless the client has sent a bad one in the last 10 to 20
// seconds. A bad signature makes its batch three times as slow, and only its sender should wait for that.
func ParseRequest(ctx context.Context, p Parser, raw []*block.Tx) []chain.Parsed {
	from, ok := ctx.Value(submitterKey{}).(submitter)
	if !ok { // the call comes from this process
		return p.ParseRequest(raw)
	}
	defer from.leave()
	var parsed []chain.Parsed
	if from.forgers.inUse(time.Now(), from.client) {
		parsed = p.ParseAll(raw)
	} else {
		parsed = p.ParseRequest(raw)
	}
	forged := func(p chain.Parsed) bool { return p.Fault != nil && p.Fault.Kind == chain.BadSignature }
	if slices.ContainsFunc(parsed, forged) {
		from.forgers.allow(time.Now(), from.client)
	}
	return parsed
}
