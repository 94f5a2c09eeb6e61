package pubsub

import (
	"context"
	"testing"
)

func TestValueWait(t *testing.T) {
	var v Value[int]
	n := 0
	v.Store(&n)
	go func() {
		for i := 1; i <= 1000; i++ {
			v.Store(&i)
		}
	}()
	if !v.Wait(t.Context(), func(x *int) bool { return *x == 1000 }) || *v.Load() != 1000 {
		t.Errorf("waited until %d", *v.Load())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if v.Wait(ctx, func(*int) bool { return false }) {
		t.Error("a condition that never holds was reported")
	}
	if !v.Wait(ctx, func(*int) bool { return true }) {
		t.Error("a condition that holds already was not reported after the end of the context")
	}
}
