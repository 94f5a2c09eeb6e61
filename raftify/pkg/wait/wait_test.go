package wait

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, step := range []struct {
			sleep, elapsed time.Duration
			want           bool
		}{
			{-time.Second, 0, true},
			{2 * time.Second, 2 * time.Second, true},
			{2 * time.Second, 3 * time.Second, false},
			{0, 3 * time.Second, false},
		} {
			if got := Sleep(ctx, step.sleep); got != step.want || time.Since(start) != step.elapsed {
				t.Fatalf("%+v: got %v after %v", step, got, time.Since(start))
			}
		}
	})
}

func TestTicksKeepTheirPeriodAfterAWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		wake := make(chan struct{}, 1)
		time.AfterFunc(3*time.Second, func() { wake <- struct{}{} })
		var seconds []float64
		for now := range Ticks(ctx, 2*time.Second, wake) {
			seconds = append(seconds, now.Sub(start).Seconds())
		}
		if !slices.Equal(seconds, []float64{0, 2, 3, 4}) {
			t.Fatalf("turns at %v", seconds)
		}
	})
}

func TestUntilTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for elapsed, want := range map[time.Duration]time.Duration{0: 10, 1: 9, 10: 10, 39: 1} {
			if got := UntilTick(time.Now().Add(-elapsed), 10); got != want {
				t.Errorf("after %v: got %v, want %v", elapsed, got, want)
			}
		}
	})
}

func TestWakesCountAsOne(t *testing.T) {
	signal := make(chan struct{}, 1)
	Wake(signal)
	Wake(signal)
	if len(signal) != 1 {
		t.Errorf("%d signals wait", len(signal))
	}
}
