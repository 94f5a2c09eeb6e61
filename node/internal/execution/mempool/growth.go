package mempool

import (
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-ha/baton/blockstore/block"
)

// Limiter limits the growth of the chain, so that nobody can fill the disks of the nodes within hours.
//
// Accounts are free, so a limit per client or account would have no effect. It is one token bucket for the
// whole chain: each final block takes out its size, with its write set and its events, and BytesPerSecond flow in, up
// to Burst. A leader asks the limiter before it accepts a transaction, and again if the execution has written much.
// When less than half of Burst is left, the largest accepted transaction shrinks with the rest:
//
//	left of Burst        over 50 %   50 %    25 %      5 %      1 %     0.1 %
//	largest accepted     any         1 MiB   512 KiB   102 KiB  20 KiB  2 KiB
//
// So a client that fills blocks with large transactions does not affect clients that send small ones.
//
// In D days the chain grows by at most Burst + D * 86400 * BytesPerSecond, plus the transactions that the leader had
// accepted when it reached the limit. node/docs/SAFETY.md has what that takes on a disk.
//
// The limit is not a rule of the chain: a node never refuses another leader's block because of it. Every node counts
// all blocks at their own times, so that a new leader continues with the same budget.
//
// A Limiter is safe for concurrent use. The zero value has no limit.
type Limiter struct {
	bucket  atomic.Pointer[rate.Limiter] // nil means no limit
	refused atomic.Uint64
}

// Set changes the limit. bytesPerSecond 0 means no limit. The used part of the old limit still counts.
func (l *Limiter) Set(now time.Time, bytesPerSecond, burst int) {
	switch b := l.bucket.Load(); {
	case bytesPerSecond <= 0:
		l.bucket.Store(nil)
	case b == nil:
		l.bucket.Store(rate.NewLimiter(rate.Limit(bytesPerSecond), burst))
	default:
		b.SetLimitAt(now, rate.Limit(bytesPerSecond))
		b.SetBurstAt(now, burst)
	}
}

// Grown counts a final block. Blocks are counted in the order of their heights. made is the time in the block, which is
// in the past while a node catches up; a time in the future counts as now.
func (l *Limiter) Grown(now, made time.Time, bytes int) {
	b := l.bucket.Load()
	if b == nil {
		return
	}
	if made.After(now) {
		made = now
	}
	b.ReserveN(made, min(bytes, b.Burst()))
}

// Admits reports whether the leader may accept a transaction of this size while waiting bytes wait for a block already.
func (l *Limiter) Admits(now time.Time, bytes, waiting int) bool {
	b := l.bucket.Load()
	if b == nil {
		return true
	}
	left := b.TokensAt(now) - float64(waiting)
	largest := left
	if half := float64(b.Burst()) / 2; left < half {
		largest = block.MaxPayloadBytes * left / half
	}
	if size := float64(bytes); size <= left && size-block.SignatureBytes-4 <= largest {
		return true
	}
	l.refused.Add(1)
	return false
}

// Low reports whether the rest is needed for small transactions: the largest accepted one has less than 16 KiB.
func (l *Limiter) Low(now time.Time) bool {
	b := l.bucket.Load()
	return b != nil && b.TokensAt(now) < float64(b.Burst())/128
}

// Left returns the number of bytes by which the chain may grow at once. It is negative if the chain exceeded the limit.
// Without a limit Left returns -1 and false.
func (l *Limiter) Left(now time.Time) (bytes float64, limited bool) {
	b := l.bucket.Load()
	if b == nil {
		return -1, false
	}
	return b.TokensAt(now), true
}

// Refused returns the number of refused transactions.
func (l *Limiter) Refused() uint64 { return l.refused.Load() }
