package main

import (
	"testing"
	"time"
)

func TestBestDeadlineHasTheShortestMedianWithoutAStall(t *testing.T) {
	baton := &series{failover: &failover{}, waits: []time.Duration{1, 1, 1}}
	stalled := &series{failover: &failover{deadline: 25}, waits: []time.Duration{2}, stalled: true}
	best := &series{failover: &failover{deadline: 50}, waits: []time.Duration{4, 9, 4}}
	luckyOnce := &series{failover: &failover{deadline: 100}, waits: []time.Duration{3, 5, 5}}
	if got := bestDeadline([]*series{baton, stalled, luckyOnce, best}); got != best {
		t.Errorf("the best series is %v, want the deadline %v", got, best.deadline)
	}
	if got := bestDeadline([]*series{baton, stalled}); got != nil {
		t.Errorf("the best series has the deadline %v, want none", got.deadline)
	}
}
