package server

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// The limiter behaves like a simple token bucket.
func TestRateLimiterMatchesTokenBucket(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1000, 0)
	const perSecond, burst = 10, 25
	l := newRateLimiter(perSecond, burst)
	type bucket struct {
		tokens float64
		at     time.Time
	}
	model := map[string]*bucket{}
	taken, refused := 0, 0
	for range 20_000 {
		now = now.Add(time.Duration(rng.IntN(40)) * time.Millisecond)
		client := fmt.Sprintf("10.0.0.%d:%d", rng.IntN(2), 1000+rng.IntN(1000))
		host := client[:len("10.0.0.0")]
		b := model[host]
		if b == nil {
			b = &bucket{burst, now}
			model[host] = b
		}
		b.tokens = min(burst, b.tokens+perSecond*now.Sub(b.at).Seconds())
		b.at = now
		wait, ok := l.allow(now, fairshare.ParseClient(client))
		if ok != (b.tokens > 1-1e-6) {
			t.Fatalf("at %v: taken %v with %f tokens", now, ok, b.tokens)
		}
		if ok {
			b.tokens--
			taken++
			continue
		}
		refused++
		if want := time.Duration((1 - b.tokens) / perSecond * float64(time.Second)); (wait -
			want).Abs() > time.Millisecond {
			t.Fatalf("wait %v, want %v", wait, want)
		}
	}
	if taken == 0 || refused == 0 {
		t.Fatalf("%d taken, %d refused: the test tried nothing", taken, refused)
	}
	l.setRate(0, 0)
	for range 1000 {
		if _, ok := l.allow(now, fairshare.ParseClient("10.0.0.1:1")); !ok {
			t.Fatal("refused without a limit")
		}
	}
}

// TestLimiterIsBounded verifies that the limiter remembers a bounded number of addresses, and does not forget an
// address that is over its limit while there is still room.
func TestLimiterIsBounded(t *testing.T) {
	now := time.Unix(1000, 0)
	l := newRateLimiter(1, 1)
	l.max = 100
	for i := range 10_000 {
		l.allow(now, fairshare.ParseClient(fmt.Sprintf("10.%d.%d.%d:1", i>>16, i>>8&255, i&255)))
		if n := len(l.current) + len(l.previous); n > 2*l.max {
			t.Fatalf("%d addresses are remembered", n)
		}
	}
	if _, ok := l.allow(now, fairshare.ParseClient("192.0.2.1:1")); !ok {
		t.Fatal("the first request is refused")
	}
	for i := range l.max - 1 {
		l.allow(now, fairshare.ParseClient(fmt.Sprintf("10.9.%d.%d:1", i>>8, i&255)))
	}
	if _, ok := l.allow(now, fairshare.ParseClient("192.0.2.1:2")); ok {
		t.Error("a debt is forgotten though there is room")
	}
}
