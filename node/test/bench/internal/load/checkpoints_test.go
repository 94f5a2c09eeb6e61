package load

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/config/settings"
)

// periodicNode writes checkpoints at a fixed interval.
type periodicNode struct {
	startedAt time.Time
	interval  time.Duration
}

func (n periodicNode) Metric(context.Context, string) (int, error) {
	return int(time.Since(n.startedAt) / n.interval), nil
}

func TestWindowSpansWholeCheckpointIntervals(t *testing.T) {
	const s = time.Second
	for _, tc := range []struct {
		name                 string
		checkpoints, want    int
		interval, start, end time.Duration
	}{
		{name: "checkpoints are ignored", interval: 3 * s, start: s, end: 11 * s},
		{name: "frequent checkpoints", checkpoints: 3, want: 4, interval: 3 * s, start: 12 * s, end: 24 * s},
		{name: "rare checkpoints", checkpoints: 3, want: 3, interval: 40 * s, start: 40 * s, end: 160 * s},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := Window{Warm: s, Measure: 10 * s, Checkpoints: tc.checkpoints}
			node := periodicNode{time.Now(), tc.interval}
			if err := w.awaitWarmUp(t.Context(), node); err != nil || time.Since(node.startedAt) != tc.start {
				t.Errorf("%s: started after %v, error %v; want %v", tc.name, time.Since(node.startedAt), err, tc.start)
			}
			got, err := w.awaitMeasurement(t.Context(), node)
			if end := time.Since(node.startedAt); err != nil || got != tc.want || end != tc.end {
				t.Errorf("%s: ended after %v and %d checkpoints, error %v; want %v and %d", tc.name, end, got, err, tc.end, tc.want)
			}
		})
	}
}

// listedNode writes a checkpoint at the next of its heights every minute.
type listedNode struct {
	startedAt time.Time
	heights   []int
}

func (n listedNode) Metric(context.Context, string) (int, error) {
	return n.heights[time.Since(n.startedAt)/time.Minute], nil
}

func TestShortenedIntervalIsNotWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		every := settings.Default().State.CheckpointBlocks
		w := Window{Measure: time.Second, Checkpoints: 1}
		got, err := w.awaitMeasurement(t.Context(), listedNode{time.Now(), []int{every - 1000, every, 2 * every}})
		if got != 2 || err != nil {
			t.Errorf("ended after %d checkpoints, error %v; want 2", got, err)
		}
	})
}
