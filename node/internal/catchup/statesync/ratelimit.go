package statesync

import (
	"context"
	"time"

	limiter "golang.org/x/time/rate"

	"github.com/baton-ha/baton/node/internal/pubsub"
)

// minBurst is the largest part of an answer that Server.write sends at once.
const minBurst = 64 << 10

// rate limits the bytes that a server sends or reads. Safe for concurrent use.
type rate struct {
	bucket pubsub.Value[limiter.Limiter] // set replaces it, so that parts that wait notice the new limit
}

func newRate(bytesPerSecond int64) *rate {
	r := &rate{}
	r.set(bytesPerSecond)
	return r
}

// set changes the limit; 0 means no limit. The server may send the bytes of a tenth of a second at once, and at least
// one part of an answer. The new limit also counts for parts that wait already.
func (r *rate) set(bytesPerSecond int64) {
	limit := limiter.Limit(bytesPerSecond)
	if bytesPerSecond <= 0 {
		limit = limiter.Inf
	}
	burst := max(int(bytesPerSecond/10), minBurst)
	bucket := limiter.NewLimiter(limit, burst)
	bucket.AllowN(time.Now(), burst) // begins empty, so that repeated changes allow no more
	r.bucket.Store(bucket)
}

// wait returns when the next n bytes may be sent, at most minBurst. It returns an error if ctx ends before that.
func (r *rate) wait(ctx context.Context, n int) error {
	for {
		bucket := r.bucket.Load()
		turn := bucket.ReserveN(time.Now(), n)
		delay := turn.Delay()
		if delay <= 0 {
			return ctx.Err()
		}
		untilTurn, cancel := context.WithTimeout(ctx, delay)
		replaced := r.bucket.Wait(untilTurn, func(b *limiter.Limiter) bool { return b != bucket })
		cancel()
		if err := ctx.Err(); err != nil {
			turn.Cancel()
			return err
		}
		if !replaced {
			return nil
		}
	}
}

const (
	// minReadRate lets a server read all of its answers long before their clients give up, also if it sends slowly.
	minReadRate = 4 << 20
	// readSlice is how many bytes of a state a request reads at once. That takes about a millisecond.
	readSlice = 32 << 10
	// lookUpBytes is about how many bytes of a whole subtree take as long to read as a single node.
	lookUpBytes = 512
)

// readRateFor returns the limit for reading states on a server that sends so many bytes a second.
func readRateFor(bytesPerSecond int64) int64 {
	if bytesPerSecond <= 0 {
		return 0
	}
	return max(bytesPerSecond, minReadRate)
}

// readPace spreads the reads of one request over time. Reading a state costs more CPU time than sending it. Without
// pauses a few requests would occupy all cores until their answers are complete, and the node's clients would wait.
type readPace struct {
	rate  *rate
	bytes int // since the last wait
}

// spend records a read, and waits after each readSlice. It returns an error if ctx ends before that.
func (p *readPace) spend(ctx context.Context, bytes int) error {
	if p.bytes += bytes; p.bytes < readSlice {
		return nil
	}
	p.bytes = 0
	return p.rate.wait(ctx, readSlice)
}
