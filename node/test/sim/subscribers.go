package sim

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/checker"
)

// subscriber follows the event stream and records the blocks that it receives. When a recovery replaces the chain, it
// rolls back as described in coding/lost-blocks.md. If the stream reports every replacement, the records end up
// matching the surviving chain.
type subscriber struct {
	name      string
	client    *client.Client
	transport *streamTransport
	eventType string        // application event type to follow, or "" for block events
	uptime    time.Duration // time between restarts from the last record; 0 for never

	mu       sync.Mutex
	records  []api.StreamPosition
	rejected []rejectedPosition
	failure  error // an unexpected error that a recovery does not explain
}

// rejectedPosition is a position for which a subscriber received a ChainReplacedError.
type rejectedPosition struct {
	position api.StreamPosition
	by       *checker.Era // history of the responding processor's cluster; nil for a replica
}

// byAbandonedFork reports whether the position was rejected by the losing side of a split brain, at a height where that
// side may differ from the surviving chain. Until the two clusters meet, each rightly rejects the other's blocks.
func (r rejectedPosition) byAbandonedFork(surviving *checker.Era) bool {
	return r.by != nil && r.by != surviving && surviving.Formation != nil &&
		r.position.Height >= surviving.Formation.LostFrom
}

// streamTransport is an HTTP transport that records which cluster last rejected the position of a stream.
type streamTransport struct {
	next       http.RoundTripper
	processors []*machine
	rejectedBy atomic.Pointer[checker.Era] // nil for a replica
}

// RoundTrip implements [http.RoundTripper].
func (t *streamTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(r)
	if err == nil && r.Method == http.MethodGet && resp.StatusCode == http.StatusGone {
		var by *checker.Era
		for _, m := range t.processors {
			if m.apiAddr() == r.URL.Host {
				by = m.startedIn.Load()
			}
		}
		t.rejectedBy.Store(by)
	}
	return resp, err
}

// subscriberGroup is the set of subscribers of a run.
type subscriberGroup struct {
	subscribers []*subscriber
	cancel      context.CancelFunc
	running     sync.WaitGroup
}

// startSubscribers attaches subscribers if the plan contains a recovery or a restore. Plans with an attacker get none,
// because their clusters move to new addresses.
func (c *cluster) startSubscribers() *subscriberGroup {
	ctx, cancel := context.WithCancel(context.Background())
	a := &subscriberGroup{cancel: cancel}
	recovers := slices.ContainsFunc(c.plan.Faults, func(f Fault) bool {
		return slices.ContainsFunc(recoveryKinds, func(k faultKind) bool { return k.name == f.Kind })
	})
	if !recovers || c.plan.Attacker {
		return a
	}
	a.subscribers = []*subscriber{
		{name: "the block subscriber"},
		{name: "the restarting subscriber", uptime: 2 * time.Second},
		{name: "the transfer subscriber", eventType: "transfer"},
	}
	for i, s := range a.subscribers {
		nodes := c.urls()
		s.transport = &streamTransport{next: c.http.Transport, processors: slices.Clone(c.machines)}
		httpClient := *c.http
		httpClient.Transport = s.transport
		var err error
		if s.client, err = client.New(nodes, client.Options{HTTP: &httpClient}); err != nil {
			panic(err) // cannot happen: the simulator generated these URLs
		}
		s.client.Prefer(nodes[len(nodes)-1-i%len(nodes)]) // replicas come last
		a.running.Go(func() { s.run(ctx) })
	}
	return a
}

func (s *subscriber) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := s.follow(ctx)
		s.mu.Lock()
		replaced, isReplaced := errors.AsType[*client.ChainReplacedError](err)
		switch {
		case isReplaced && replaced.LostFrom > 0:
			s.records = slices.DeleteFunc(s.records, func(p api.StreamPosition) bool {
				return p.Height >= replaced.LostFrom
			})
		case isReplaced: // go back one record at a time, until a position is accepted
			s.records = slices.DeleteFunc(s.records, func(p api.StreamPosition) bool { return p == replaced.Position })
		// "Not found" is expected for a while, because a restored cluster imports its old blocks later.
		case err != nil && !client.IsCode(err, api.CodeNotFound):
			s.failure = err
		}
		if isReplaced {
			s.rejected = append(s.rejected, rejectedPosition{replaced.Position, s.transport.rejectedBy.Load()})
		}
		s.mu.Unlock()
		if !isReplaced {
			select {
			case <-time.After(max(s.uptime, time.Second)):
			case <-ctx.Done():
			}
		}
	}
}

// follow records blocks until the stream fails or the subscriber's uptime is over.
func (s *subscriber) follow(ctx context.Context) error {
	if s.uptime > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.uptime)
		defer cancel()
	}
	record := func(p api.StreamPosition) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.records = append(s.records, p)
	}
	blocks, events := s.streams(ctx)
	if s.eventType != "" {
		for e, err := range events {
			if err != nil {
				return err
			}
			record(e.Position())
		}
		return nil
	}
	for e, err := range blocks {
		if err != nil {
			return err
		}
		if e.Block != nil {
			record(e.Block.Position())
		}
	}
	return nil
}

// streams returns both kinds of stream, starting after the last record. A stream connects only when it is read.
func (s *subscriber) streams(ctx context.Context) (iter.Seq2[api.Event, error], iter.Seq2[*api.BlockEvents, error]) {
	filter := client.AppFilter{Types: []string{s.eventType}}
	if len(s.records) == 0 {
		return s.client.Events(ctx, 1), s.client.AppEvents(ctx, 1, filter)
	}
	last := s.records[len(s.records)-1]
	return s.client.EventsAfter(ctx, last), s.client.AppEventsAfter(ctx, last, filter)
}

// survivingBlock is a block that is on the chain at the end of a run, after any recoveries.
type survivingBlock struct {
	position api.StreamPosition
	events   []block.Event
}

// survivingChain reads the chain of the first processor without using a stream. It verifies the events against the
// hash in the state, because a node that omits events from its streams would omit them here too.
func (c *cluster) survivingChain(ctx context.Context) (chain []survivingBlock, err error) {
	n := c.machines[0].node()
	if n == nil {
		return nil, errors.New(c.machines[0].id + " is not running")
	}
	st := n.State()
	var previous block.Hash // hash of the most recent event list
	for h := range st.Height() {
		f, err := n.Final(ctx, h+1)
		if err != nil {
			return nil, err
		}
		b := survivingBlock{position: api.NewBlockEvent(f.Block).Position()}
		if events := f.Events; events != nil {
			if events.Previous != previous {
				return nil, fmt.Errorf("events are missing below block %d", h+1)
			}
			b.events, previous = events.List, events.Hash()
		}
		chain = append(chain, b)
	}
	last, want, err := st.LatestEvents()
	if err != nil {
		return nil, err
	}
	if previous != want {
		return nil, fmt.Errorf("the events of block %d are missing", last)
	}
	return chain, nil
}

// firstDifference returns the lowest height at which the records differ from the chain, or 0 if there is none.
func (s *subscriber) firstDifference(chain []survivingBlock) block.Height {
	s.mu.Lock()
	defer s.mu.Unlock()
	rest := s.records
	for _, b := range chain {
		wanted := s.eventType == "" ||
			slices.ContainsFunc(b.events, func(e block.Event) bool { return e.Type == s.eventType })
		switch {
		case wanted && len(rest) > 0 && rest[0] == b.position:
			rest = rest[1:]
		case wanted || len(rest) > 0 && rest[0].Height <= b.position.Height:
			return b.position.Height
		}
	}
	if len(rest) > 0 {
		return rest[0].Height
	}
	return 0
}

// checkSubscribers waits for the subscribers to catch up, stops them, and compares their records with the chain.
func (c *cluster) checkSubscribers(ctx context.Context, a *subscriberGroup) *checker.Verdict {
	v := checker.NewVerdict("each subscriber sees exactly the surviving chain, or is told that it was replaced", "")
	var chain []survivingBlock
	var err error
	differs := func(s *subscriber) bool { return s.firstDifference(chain) != 0 }
	for end := time.Now().Add(recoveryLimit); len(a.subscribers) > 0; <-time.After(time.Second) {
		chain, err = c.survivingChain(ctx)
		if err == nil && !slices.ContainsFunc(a.subscribers, differs) || time.Now().After(end) {
			break
		}
	}
	for _, s := range a.subscribers {
		if h := s.firstDifference(chain); err == nil && h != 0 {
			v.Fail("%s differs from the surviving chain at height %d", s.name, h)
		}
	}
	a.cancel()
	a.running.Wait()
	if err != nil {
		v.Fail("read the surviving chain: %v", err)
	}
	// After several recoveries, or after `recover keep`, a block that was really lost may be on the chain again.
	mayReturn := len(c.histories) > 2 || c.history != c.histories[len(c.histories)-1]
	for _, s := range a.subscribers {
		c.logf("%s has %d records, and got %d errors for a replaced chain", s.name, len(s.records), len(s.rejected))
		if s.failure != nil {
			v.Fail("%s: %v", s.name, s.failure)
		}
		for _, r := range s.rejected {
			survived := slices.ContainsFunc(chain, func(b survivingBlock) bool { return b.position == r.position })
			if survived && !mayReturn && !r.byAbandonedFork(c.history) {
				v.Fail("%s was told that block %d is lost, but it has survived", s.name, r.position.Height)
			}
		}
	}
	return v
}
