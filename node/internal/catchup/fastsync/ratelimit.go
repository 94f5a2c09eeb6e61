package fastsync

import (
	"context"
	"time"

	limiter "golang.org/x/time/rate"

	"github.com/baton-ha/baton/node/internal/catchup/pace"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
)

// minBurst is the size of the pieces in which Server.write sends a response, and therefore the smallest burst that the
// rate limiter must allow.
const minBurst = 64 << 10

// rateLimiter limits the number of bytes per second that a server sends or reads. It is safe for concurrent use.
type rateLimiter struct {
	bucket pubsub.Value[limiter.Limiter] // replaced by set, which wakes waiters so that they use the new limit
}

func newRateLimiter(bytesPerSecond int64) *rateLimiter {
	r := &rateLimiter{}
	r.set(bytesPerSecond)
	return r
}

// set changes the limit, where 0 means unlimited. The burst size is a tenth of a second's worth of bytes, but at least
// minBurst. The new limit also applies to callers that are already waiting.
func (r *rateLimiter) set(bytesPerSecond int64) {
	limit := limiter.Limit(bytesPerSecond)
	if bytesPerSecond <= 0 {
		limit = limiter.Inf
	}
	burst := max(int(bytesPerSecond/10), minBurst)
	bucket := limiter.NewLimiter(limit, burst)
	bucket.AllowN(time.Now(), burst) // start empty, so that changing the limit does not grant an extra burst
	r.bucket.Store(bucket)
}

// wait blocks until n more bytes may be sent. n must not exceed minBurst. It returns an error if ctx is done first.
func (r *rateLimiter) wait(ctx context.Context, n int) error {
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
	// minReadRate is the lower bound on the state read rate. It ensures that the server assembles its responses well
	// before clients time out, even if the configured send rate is low.
	minReadRate = 4 << 20
	// readSlice is the number of bytes that a request reads between pauses, about a millisecond's worth of work.
	readSlice = 32 << 10
	// lookupBytes is the minimum charge for looking up an individual node. One lookup takes about as long as reading
	// this many bytes of a subtree sequentially.
	lookupBytes = 512
)

// readRateFor returns the state read limit for a server with the given send limit. 0 means unlimited.
func readRateFor(bytesPerSecond int64) int64 {
	if bytesPerSecond <= 0 {
		return 0
	}
	return max(bytesPerSecond, minReadRate)
}

// readThrottle throttles the reads of one request. Reading data takes more CPU time than sending it, so without pauses
// a few requests would occupy every core until their responses were complete, and would delay the node's heartbeats and
// API clients. The first readSlice bytes are exempt, so that a replica that asks for the latest block never waits.
//
// The request's goroutine must call close when it has finished reading.
type readThrottle struct {
	rate     *rateLimiter // nil if only the CPU time is limited
	pacer    *pace.Pacer
	bytes    int    // bytes read since the last pause
	endSlice func() // ends the pacer's current slice, if there is one
}

// charge records a read of the given size, and waits for the rate limiter and the pacer after every readSlice bytes. It
// returns an error if ctx is done while it waits.
func (p *readThrottle) charge(ctx context.Context, bytes int) error {
	if p.bytes += bytes; p.bytes < readSlice {
		return nil
	}
	p.bytes = 0
	p.close()
	if p.rate != nil {
		if err := p.rate.wait(ctx, readSlice); err != nil {
			return err
		}
	}
	p.endSlice = p.pacer.Begin(ctx)
	return ctx.Err()
}

func (p *readThrottle) close() {
	if p.endSlice != nil {
		p.endSlice()
		p.endSlice = nil
	}
}
