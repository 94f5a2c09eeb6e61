package mempool

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

const (
	small = 400
	large = block.MaxPayloadBytes + 4 + block.SignatureBytes
)

var start = time.Unix(1_700_000_000, 0)

func newLimiter(bytesPerSecond, burst int) *Limiter {
	var l Limiter
	l.Set(start, bytesPerSecond, burst)
	return &l
}

func TestLargeTransactionsAreRefusedFirst(t *testing.T) {
	const burst = 1 << 30
	for _, tt := range []struct{ leftPerMille, largest int }{
		{1000, large},
		{500, large},
		{250, large / 2},
		{10, large / 50},
		{1, large / 500},
		{0, 0},
	} {
		l := newLimiter(1, burst)
		left := burst / 1000 * tt.leftPerMille
		for used := burst - left; used > 0; used -= 1 << 20 {
			l.Charge(start, start, min(used, 1<<20))
		}
		if tt.largest > 0 && !l.Admits(start, tt.largest*99/100, 0) {
			t.Errorf("%d per mille left: %d bytes are refused", tt.leftPerMille, tt.largest)
		}
		if l.Admits(start, tt.largest*101/100+100, 0) && tt.largest < large {
			t.Errorf("%d per mille left: more than %d bytes are taken", tt.leftPerMille, tt.largest)
		}
		if l.Admits(start, small, left) {
			t.Errorf("%d per mille left: what waits does not count", tt.leftPerMille)
		}
	}
}

// TestAttackersLeaveRoomForSmallTransactions simulates an attacker who, for two days, sends the largest transactions
// that the limiter admits, as fast as it admits them. The chain must grow by no more than the rate and the burst allow,
// and a client with small transactions must never be refused.
func TestAttackersLeaveRoomForSmallTransactions(t *testing.T) {
	const (
		perSecond, burst = 1 << 20, 8 << 30
		seconds          = 2 * 24 * 3600
		step             = 600 // seconds
	)
	l := newLimiter(perSecond, burst)
	total := 0
	for at := 0; at < seconds; at += step {
		now := start.Add(time.Duration(at) * time.Second)
		for range 100 {
			if !l.Admits(now, small, 0) {
				t.Fatalf("after %d s a small transaction is refused", at)
			}
			l.Charge(now, now, small)
			total += small
		}
		for size := large; size > 100_000; {
			if !l.Admits(now, size, 0) {
				size /= 2
				continue
			}
			l.Charge(now, now, size)
			total += size
		}
	}
	if most := burst + perSecond*seconds; total > most || total < most*9/10 {
		t.Errorf("the chain grew by %d bytes, at most %d are allowed", total, most)
	}
	if l.RefusedCount() == 0 {
		t.Error("nothing was refused")
	}
}

// TestBlocksCountAtTheirOwnTimes verifies that old blocks are charged at their own timestamps while a node catches up,
// and that a block with a future timestamp does not stop the budget from refilling.
func TestBlocksCountAtTheirOwnTimes(t *testing.T) {
	const perSecond, burst = 1000, 1 << 20
	now := start.Add(24 * time.Hour)
	l := newLimiter(perSecond, burst)
	for at := start; at.Before(now); at = at.Add(time.Minute) {
		l.Charge(now, at, 50*perSecond)
	}
	if left, _ := l.Remaining(now); left < burst/2 {
		t.Errorf("%v bytes are left after a day below the rate", left)
	}
	l.Charge(now, now.Add(24*time.Hour), burst)
	if left, _ := l.Remaining(now.Add(100 * time.Second)); left < 99*perSecond {
		t.Errorf("%v bytes are left after 100 seconds", left)
	}
}

func TestSet(t *testing.T) {
	var l Limiter
	l.Charge(start, start, 1<<40)
	if _, limited := l.Remaining(start); limited || !l.Admits(start, large, 1<<40) {
		t.Error("the zero value has a limit")
	}
	l.Set(start, 1000, 10_000)
	l.Charge(start, start, 9000)
	l.Set(start, 2000, 20_000)
	if left, _ := l.Remaining(start.Add(time.Second)); left != 3000 {
		t.Errorf("%v bytes are left, want what was left and a second at the new rate", left)
	}
	l.Set(start, 0, 0)
	if !l.Admits(start, large, 0) {
		t.Error("a limit of 0 refuses")
	}
}
