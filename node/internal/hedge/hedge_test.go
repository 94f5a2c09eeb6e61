package hedge

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

// answer waits for the duration after, and then records count responses with the given latency.
func (e *Estimator) answer(after time.Duration, count int, latency time.Duration) {
	<-time.After(after)
	for range count {
		e.Observe(time.Now().Add(-latency))
	}
}

func TestDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e Estimator
		want := func(when string, delay time.Duration) {
			t.Helper()
			if got := e.Delay(40 * ms); got != delay {
				t.Errorf("%s: %v, want %v", when, got, delay)
			}
		}
		steady := func(periods int, latency time.Duration) {
			for range periods {
				e.answer(period, 1, latency)
			}
		}
		want("without an answer", Initial)
		steady(1, time.Second)
		want("after a slow first answer", 2*time.Second)
		steady(1, 5*ms)
		want("after a fast one", Initial)
		steady(2, 5*ms)
		want("after three fast ones", 40*ms)
		steady(samples, 5*ms)
		for range 10 {
			e.answer(300*ms, 500, 300*ms)
			want("after a failover under load", 40*ms)
			steady(50, 5*ms)
		}
		outages := func(usual time.Duration) {
			steady(samples, usual)
			for range 10 {
				steady(1, 2*time.Second)
				steady(5, usual)
			}
		}
		outages(5 * ms)
		want("after a series of outages", Initial)
		outages(100 * ms)
		want("after a series of outages of a distant cluster", 400*ms)
		steady(samples, 5*ms)
		steady(outliers+1, 400*ms)
		want("when the cluster has become slow", 800*ms)
		steady(50, 5*ms)
		want("before the next such burst", 800*ms)
		steady(samples, 30*ms)
		want("when it is faster again", 60*ms)
		steady(outliers+1, time.Minute)
		want("with a server that stalls on purpose", Longest)
	})
}

func TestUniformDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e Estimator
		for _, step := range []struct {
			when          string
			responses     int
			latency, want time.Duration
		}{
			{"before the first response", 0, 0, Initial},
			{"while the cluster is slow", 20, 1200 * ms, 2400 * ms},
			{"when it is less slow", 20, 400 * ms, 1600 * ms},
			{"after three fast responses", 3, 5 * ms, 1600 * ms},
			{"after the fourth", 1, 5 * ms, time.Second},
			{"when the slow samples are gone", samples, 5 * ms, 40 * ms},
		} {
			for range step.responses {
				e.answer(period, 1, step.latency)
			}
			if got := e.UniformDelay(40 * ms); got != step.want {
				t.Errorf("%s: %v, want %v", step.when, got, step.want)
			}
		}
	})
}

// TestFewRequestsAreHedged verifies that few requests take longer than the hedging delay. The exception is a
// distribution with scattered latencies above Initial, which the estimator cannot distinguish from outages.
func TestFewRequestsAreHedged(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	sometimesSlow := func(share float64) func() time.Duration {
		return func() time.Duration {
			if rng.Float64() < share {
				return 200 * ms
			}
			return 5 * ms
		}
	}
	for name, draw := range map[string]func() time.Duration{
		"exponential":  func() time.Duration { return time.Duration(rng.ExpFloat64() * float64(100*ms)) },
		"heavy tail":   func() time.Duration { return time.Duration(float64(10*ms) / (1 - rng.Float64())) },
		"2 % are slow": sometimesSlow(0.02),
		"4 % are slow": sometimesSlow(0.04),
		"9 % are slow": sometimesSlow(0.09),
	} {
		synctest.Test(t, func(t *testing.T) {
			const requests = 10_000
			var e Estimator
			hedged := 0
			for range requests {
				latency := draw()
				if latency > e.Delay(40*ms) {
					hedged++
				}
				e.answer(time.Second, 1, latency)
			}
			limit := requests / 50
			if name == "heavy tail" {
				limit = requests / 20 // 4 % take longer than Initial
			}
			if hedged > limit {
				t.Errorf("%s: %d of %d requests are hedged", name, hedged, requests)
			}
		})
	}
}
