package driver

import (
	"sync"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

func singleNode(t *testing.T) *Node {
	t.Helper()
	cfg := DefaultConfig()
	cfg.ID, cfg.Timing = "only", testTiming()
	n, err := New(Options{Config: cfg, Store: newMemStore(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// Posted functions never run concurrently, and functions posted by one goroutine run in order.
func TestPostIsInOrder(t *testing.T) {
	n := singleNode(t)
	early := make(chan struct{})
	if !n.Post(func(core.Instant, *core.Core) { close(early) }) {
		t.Fatal("refused before the start")
	}
	select {
	case <-early:
		t.Fatal("run before the start")
	default:
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	<-early
	const workers, each = 4, 500
	inside, total := 0, 0 // the race detector fails if two functions run concurrently
	var wg sync.WaitGroup
	for range workers {
		last := -1
		wg.Go(func() {
			for i := range each {
				fn := func(core.Instant, *core.Core) {
					inside++
					if inside != 1 {
						t.Errorf("%d functions ran at the same time", inside)
					}
					if i != last+1 {
						t.Errorf("function %d after %d", i, last)
					}
					last = i
					total++
					inside--
				}
				if !n.Post(fn) {
					t.Error("refused")
				}
			}
		})
	}
	wg.Wait()
	if err := n.callInLoop(testContext(t), func(core.Instant, *core.Core) {}); err != nil {
		t.Fatal(err)
	}
	if total != workers*each {
		t.Errorf("%d of %d functions were called", total, workers*each)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if n.Post(func(core.Instant, *core.Core) { t.Error("called after Close") }) {
		t.Error("a closed node accepts functions")
	}
}

// After a node has stopped, Post returns false in all goroutines.
func TestPostWhileClosing(t *testing.T) {
	n := singleNode(t)
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	var wg, posting sync.WaitGroup
	for range 4 {
		posting.Add(1)
		called := sync.OnceFunc(posting.Done)
		wg.Go(func() {
			for n.Post(func(core.Instant, *core.Core) { called() }) { // until Post returns false
			}
		})
	}
	posting.Wait()
	n.Fail(errDisk)
	wg.Wait()
	<-n.Stopped()
}
