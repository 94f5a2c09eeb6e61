package driver

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

func TestPostKeepsOrderAndTimePasses(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	id := c.leader()
	n := c.node(id)
	term := n.Status().Term
	// The queue is never empty: each function posts the next two until stop is set.
	var stop atomic.Bool
	var ran atomic.Int64
	var flood func(core.Instant, *core.Core)
	flood = func(core.Instant, *core.Core) {
		ran.Add(1)
		if !stop.Load() {
			n.Post(flood)
		}
	}
	for range 100 {
		n.Post(flood)
	}
	const total = 20000
	var got []int
	for i := range total {
		n.Post(func(core.Instant, *core.Core) { got = append(got, i) })
	}
	if err := n.callInLoop(testContext(t), func(core.Instant, *core.Core) {}); err != nil {
		t.Fatal(err)
	}
	done := make(chan []int, 1)
	n.Post(func(core.Instant, *core.Core) { done <- got })
	if got := <-done; len(got) != total || !slices.IsSorted(got) {
		t.Errorf("%d functions ran, in order: %v", len(got), slices.IsSorted(got))
	}
	hb := c.net.count(id, core.MsgHB)
	eventually(t, "heartbeats while the queue is never empty", func() bool {
		return c.net.count(id, core.MsgHB) >= hb+40 || n.Status().Term != term
	})
	stop.Store(true)
	if ran.Load() < 1000 {
		t.Errorf("only %d functions ran meanwhile", ran.Load())
	}
}

// For each input, the owner loop first hands the hard state to the store, then runs AfterStep, and only then sends
// messages and events.
func TestOrderWithinATurn(t *testing.T) {
	var log []string // accessed only by the owner loop
	store := &tapStore{memStore: newMemStore(t), tap: func() { log = append(log, "save") }}
	cfg := DefaultConfig()
	cfg.ID, cfg.Timing, cfg.Encrypt, cfg.Expect = "a", testTiming(), make([]byte, 16), 2
	cfg.Peers = []core.Peer{{ID: "a", Addr: "a.test:1"}, {ID: "b", Addr: "b.test:1"}}
	proposed := make(chan struct{})
	once := sync.OnceFunc(func() { close(proposed) })
	n, err := New(Options{
		Config: cfg, Store: store,
		Transport: func(deliver func(core.Message)) (Transport, error) {
			return sendFunc(func(m core.Message) {
				log = append(log, "send")
				switch m.Type {
				case core.MsgBootProbe: // b responds; the next proposal must be written before it is sent
					deliver(core.Message{
						Type:   core.MsgBootInfo,
						Header: core.Header{From: "b", To: "a", Inc: core.Inc{7}}, Addr: "b.test:1", Seq: 1,
					})
				case core.MsgBootPropose:
					once()
				default:
				}
			}), nil
		},
		AfterStep: func(core.Instant, *core.Core) { log = append(log, "after") },
		OnEvent:   func(core.Event) { log = append(log, "event") },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = n.Close() }()
	log = nil // New has saved the boot number
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-proposed:
	case <-testContext(t).Done():
		t.Fatal("no proposal")
	}
	// b returns with a new directory, which requires a new proposal and another write.
	from := 0
	n.Post(func(now core.Instant, c *core.Core) {
		from = len(log)
		info := core.Header{From: "b", To: "a", Inc: core.Inc{8}}
		if err := c.Step(now, core.Message{
			Type: core.MsgBootInfo, Header: info, Addr: "b.test:1",
			Seq: 2,
		}); err != nil {
			t.Error(err)
		}
	})
	err = n.callInLoop(testContext(t), func(core.Instant, *core.Core) {
		if turn := log[from:]; len(turn) < 2 || turn[0] != "save" || turn[1] != "after" {
			t.Errorf("a step that writes does %q", turn)
		}
		for i, what := range log {
			if (what == "send" || what == "event") && (i == 0 || log[i-1] == "save") {
				t.Errorf("%s without AfterStep before it: %q", what, log[:i+1])
			}
			if what == "save" && (i+1 >= len(log) || log[i+1] != "after") {
				t.Errorf("the write is not followed by AfterStep: %q", log[i:])
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}

type tapStore struct {
	*memStore
	tap func()
}

func (s *tapStore) Save(b []byte, done func(error)) {
	s.tap()
	s.memStore.Save(b, done)
}

type sendFunc func(core.Message)

func (f sendFunc) Send(_ core.NodeID, _ string, m core.Message) { f(m) }

func (f sendFunc) Close() error { return nil }

func TestWaitersEndWithTheirContext(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	id := c.leader()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	n := c.node(id)
	if err := n.Round(ctx); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("round: %v", err)
	}
	c.net.isolate(id, true)
	eventually(t, "the leader steps down", func() bool { return n.Status().Leader == "" })
	if _, err := n.WaitLeader(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("wait for a leader: %v", err)
	}
	waited := make(chan error, 1)
	go func() {
		_, err := n.WaitLeader(t.Context())
		waited <- err
	}()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if err := <-waited; !errors.Is(err, ErrClosed) {
		t.Errorf("wait on a node that closes: %v", err)
	}
}

// goroutines returns the stacks of all goroutines that belong to the driver or to memberlist.
func goroutines() string {
	buf := make([]byte, 1<<20)
	var out []string
	for g := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(g, "hashicorp/memberlist") || strings.Contains(g, "driver.(*Node)") ||
			strings.Contains(g, "driver.(*gossip)") || strings.Contains(g, "driver.(*FileStore)") {
			out = append(out, g)
		}
	}
	return strings.Join(out, "\n\n")
}

func noGoroutines(t *testing.T) {
	t.Helper()
	eventually(t, "the end of all goroutines", func() bool { return goroutines() == "" })
}
