package pubsub

import (
	"context"
	"slices"
	"testing"
)

// received collects the values from ch until it is closed.
func received[T any](ch <-chan T) []T {
	var out []T
	for v := range ch {
		out = append(out, v)
	}
	return out
}

func TestPublishClosesSlowSubscriber(t *testing.T) {
	var topic Topic[int]
	slow, quick := topic.Subscribe(t.Context(), 2), topic.Subscribe(t.Context(), 3)
	for i := range 3 {
		topic.Publish(i)
	}
	if got := received(slow); !slices.Equal(got, []int{0, 1}) {
		t.Errorf("the slow subscriber received %v", got)
	}
	topic.Close()
	if got := received(quick); !slices.Equal(got, []int{0, 1, 2}) {
		t.Errorf("the other subscriber received %v", got)
	}
}

func TestPublishLatestReplacesOldValues(t *testing.T) {
	var topic Topic[int]
	ch := topic.Subscribe(t.Context(), 1)
	for i := range 3 {
		topic.PublishLatest(i)
	}
	topic.Close()
	if got := received(ch); !slices.Equal(got, []int{2}) {
		t.Errorf("received %v, want the newest value only", got)
	}
}

func TestSubscriptionEnds(t *testing.T) {
	var topic Topic[int]
	if topic.Active() {
		t.Error("a new topic has subscribers")
	}
	ctx, cancel := context.WithCancel(t.Context())
	ch := topic.Subscribe(ctx, 1)
	if !topic.Active() {
		t.Error("the subscriber is missing")
	}
	cancel()
	received(ch) // ends when the channel is closed
	if topic.Active() {
		t.Error("the subscriber is still there after its context ended")
	}
	topic.Close()
	received(topic.Subscribe(t.Context(), 1))
}

func TestOfferLeavesRoom(t *testing.T) {
	var topic Topic[int]
	ch := topic.Subscribe(t.Context(), 4)
	for i := range 100 {
		topic.Offer(i)
	}
	topic.Publish(-1)
	topic.Close()
	if got := received(ch); !slices.Equal(got, []int{0, 1, 2, -1}) {
		t.Errorf("received %v", got)
	}
}
