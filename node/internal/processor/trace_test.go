package processor

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/test/sim/protocol"
	"github.com/baton-ha/baton/raftify/core"
)

// sink collects a trace. A restarted node appends to it.
type sink struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *sink) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(p)
}

// recorded runs three nodes with tracing enabled through payments, a leadership transfer and a restart of the leader.
// It returns the merged trace, the genesis block, and a function that reports whether a block was committed. It must be
// called inside a testing/synctest bubble.
func recorded(t *testing.T) ([]trace.Event, *block.Block, func(*block.Block) bool) {
	t.Helper()
	var sinks []*sink
	started, lines := time.Now(), atomic.Int64{}
	now := func() int64 { return int64(time.Since(started)) + lines.Add(1) } // no two lines have the same time
	c := newCluster(t, 3, func(cfg *Config) {
		s := &sink{}
		sinks = append(sinks, s)
		cfg.Trace = trace.New(s, zerolog.Nop())
		cfg.Trace.SetClock(now, func(i core.Instant) time.Duration {
			return time.Duration(cfg.Machine.Clock.Now().Mono - i.Mono)
		})
	})
	c.startAll()
	first := c.leader()
	c.pay(first, 10)
	c.lead((first + 1) % 3)
	c.pay(first, 10)
	leader := c.leader()
	c.stop(leader)
	c.leader()
	c.start(leader)
	c.pay(leader, 10)
	blocks := c.settled()
	c.stopAll()
	var traces [][]trace.Event
	for _, s := range sinks {
		events, err := trace.Read(&s.buf)
		if err != nil {
			t.Fatal(err)
		}
		traces = append(traces, events)
	}
	valid := func(b *block.Block) bool { // all nodes have this committed chain
		return int(b.Header.Height) < len(blocks) && blocks[b.Header.Height].Hash() == b.Hash()
	}
	return trace.Merge(traces...), blocks[0], valid
}

// TestTracePassesSimulatorChecks verifies that the simulator's checker accepts a trace from real nodes,
// and finds the expected violation when the trace is tampered with.
func TestTracePassesSimulatorChecks(t *testing.T) {
	var events []trace.Event
	var genesis *block.Block
	var valid func(*block.Block) bool
	synctest.Test(t, func(t *testing.T) { events, genesis, valid = recorded(t) })
	judge := func(events []trace.Event) ([]string, protocol.Coverage) {
		c := protocol.NewChecker(genesis)
		c.Valid = valid
		count, err := protocol.Replay(c, events)
		if err != nil {
			t.Fatal(err)
		}
		return c.Violations(), count
	}
	broken, count := judge(events)
	if len(broken) > 0 {
		t.Fatalf("%d violations, the first is %q", len(broken), broken[0])
	}
	for _, k := range []trace.Kind{
		trace.KindStart, trace.KindHardState, trace.KindSend, trace.KindElected, trace.KindBlock, trace.KindWrite,
		trace.KindDurable,
		trace.KindProp, trace.KindAck, trace.KindTakeover, trace.KindCommitted, trace.KindCommit, trace.KindSigned,
		trace.KindLease,
	} {
		if count[k] == 0 {
			t.Errorf("no line tells of %q: %v", k, count)
		}
	}

	find := func(ok func(e trace.Event) bool) int {
		t.Helper()
		i := slices.IndexFunc(events, ok)
		if i < 0 {
			t.Fatal("no such line")
		}
		return i
	}
	last := func(k trace.Kind) int {
		t.Helper()
		for i, e := range slices.Backward(events) {
			if e.Kind == k && (e.Ref == nil || e.Ref.Height > 1) {
				return i
			}
		}
		t.Fatal("no such line")
		return 0
	}
	stranger := &trace.Ref{Height: 1, Hash: block.Hash{1}}
	tamper := map[string]struct {
		at     int
		change func(e *trace.Event, more func(trace.Event))
	}{
		"I1": {last(trace.KindElected), func(e *trace.Event, more func(trace.Event)) {
			again := *e
			for _, o := range events {
				if o.Kind == trace.KindStart && o.Node != e.Node {
					again.Node, again.Inc = o.Node, o.Inc
				}
			}
			more(again)
		}},
		"I2": {
			find(func(e trace.Event) bool {
				return e.Kind == trace.KindSend && e.Type == core.MsgVoteResp.String() && e.OK
			}),
			func(e *trace.Event, more func(trace.Event)) {
				again := *e
				again.To = "node9"
				more(again)
			},
		},
		"I3": {last(trace.KindAck), func(e *trace.Event, _ func(trace.Event)) { e.Term-- }},
		"I4": {last(trace.KindStart), func(e *trace.Event, _ func(trace.Event)) { *e.Synced = 0 }},
		"I5": {last(trace.KindTakeover), func(e *trace.Event, _ func(trace.Event)) { e.Ref = stranger }},
		"I6": {last(trace.KindProp), func(e *trace.Event, _ func(trace.Event)) { e.Ref = stranger }},
		"I7": {last(trace.KindAck), func(e *trace.Event, _ func(trace.Event)) {
			e.Ref = &trace.Ref{Height: e.Ref.Height + 7, Hash: e.Ref.Hash}
		}},
		"I8": {last(trace.KindCommitted), func(e *trace.Event, _ func(trace.Event)) {
			e.Ref = &trace.Ref{Height: e.Ref.Height, Hash: block.Hash{1}}
		}},
		"I10": {find(func(e trace.Event) bool {
			return e.Kind == trace.KindStart
		}), func(*trace.Event, func(trace.Event)) {}},
		"I12": {last(trace.KindCommit), func(e *trace.Event, more func(trace.Event)) {
			back := *e
			back.Ref = &trace.Ref{Height: e.Ref.Height - 1, Hash: e.Ref.Hash}
			more(back)
		}},
		"I15": {
			find(func(e trace.Event) bool { return e.Kind == trace.KindLease && e.Left > 0 }),
			func(e *trace.Event, more func(trace.Event)) {
				other := *e
				for _, o := range events {
					if o.Kind == trace.KindStart && o.Node != e.Node {
						other.Node, other.Inc, other.Boot = o.Node, o.Inc, o.Boot
					}
				}
				more(other)
			},
		},
	}
	for want, change := range tamper {
		t.Run(want, func(t *testing.T) {
			bad := slices.Clone(events)
			if want == "I10" { // no write becomes durable
				bad = slices.DeleteFunc(bad, func(e trace.Event) bool { return e.Kind == trace.KindDurable })
			} else {
				e := bad[change.at]
				if e.Synced != nil {
					synced := *e.Synced
					e.Synced = &synced
				}
				var after []trace.Event
				change.change(&e, func(more trace.Event) { after = append(after, more) })
				bad[change.at] = e
				bad = slices.Insert(bad, change.at+1, after...)
			}
			broken, _ := judge(bad)
			if !slices.ContainsFunc(broken, func(text string) bool { return strings.HasPrefix(text, want+":") }) {
				t.Errorf("violations are %q", broken)
			}
		})
	}
}

// TestTraceHasWritesBeforeTheStore verifies that a write is in the trace file before it is handed to the store. The
// store may complete the write before the current step ends, and the process may be killed at that moment.
func TestTraceHasWritesBeforeTheStore(t *testing.T) {
	var out bytes.Buffer
	w := trace.New(&out, zerolog.Nop())
	w.RecordElection(core.Ready{HardState: &core.HardState{Term: 1}})
	if !strings.Contains(out.String(), `"k":"hard"`) {
		t.Errorf("the file lacks the hard state: %q", &out)
	}
	built := block.New(block.Header{ChainID: "c", Height: 1, ChainVersion: "v", Proposer: "node1"}, nil)
	w.RecordReplication("node1", true, &replication.Ready{Writes: []replication.Write{{Seq: 1, Append: []*block.Block{built}}}})
	if !strings.Contains(out.String(), `"k":"block"`) {
		t.Errorf("the file lacks the block: %q", &out)
	}
}

// TestReadTrace verifies that a trace remains readable if a crash truncated the last line of a run, and that other
// malformed input is rejected.
func TestReadTrace(t *testing.T) {
	var out bytes.Buffer
	w := trace.New(&out, zerolog.Nop())
	w.RecordStart("node1", core.Status{Vote: core.Vote{Kind: core.VoteNone}, Boot: 3}, 0, replication.Ref{},
		replication.Ref{})
	w.RecordDurable(7)
	w.Flush()
	whole := out.String()
	events, err := trace.Read(strings.NewReader(whole + whole[:20]))
	if err != nil || len(events) != 2 || events[1].Node != "node1" || events[1].Seq != 7 || events[1].Boot != 3 {
		t.Fatalf("%+v, %v", events, err)
	}
	for cut := range len(whole) {
		events, err := trace.Read(strings.NewReader(whole[:cut] + whole))
		if want := strings.Count(whole[:cut], "\n") + 2; err != nil || len(events) != want ||
			events[want-2].Kind != trace.KindStart {
			t.Fatalf("a run that was killed after %d bytes: %+v, %v", cut, events, err)
		}
	}
	for _, bad := range []string{
		whole + whole[:20] + `{"at":1,"k":"durable","seq":1}` + "\n",
		"{}\n", "x\n", whole + `{"at":1,"k":"durable","sequence":1}` + "\n",
		`{"at":1,"k":"start"}` + "\n",
	} {
		if _, err := trace.Read(strings.NewReader(bad)); err == nil {
			t.Errorf("%q is read", bad)
		}
	}
}
