package server

import (
	"context"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// eventHub examines each new block once, and wakes only the filtered streams that the block concerns. A server runs a
// hub only while it has such streams. It is safe for concurrent use.
//
// The hub passes on heights, not events. A slow subscriber therefore costs no memory, and reads its blocks as a replay
// would.
type eventHub struct {
	server *Server
	stop   context.CancelFunc
	done   chan struct{} // closed when run has returned
	users  int           // guarded by Server.hubMu

	mu       sync.Mutex
	position api.StreamPosition // the latest block that was examined
	ended    bool
	// Each watcher is filed under its account or, if it has none, under each of its types or under "".
	byAccount, byType map[string]map[*watcher]struct{}
}

// watcher is a stream's registration with an [eventHub], whose lock guards its fields.
type watcher struct {
	hub    *eventHub
	filter *eventFilter
	wake   chan struct{}
	// If pending is set, the blocks after skip, up to the height through, may match. No other block does.
	pending bool
	skip    api.StreamPosition
	through block.Height
}

// watch registers a filter. The watcher's first update covers all blocks up to the hub's position. The caller must call
// [watcher.close].
func (s *Server) watch(ctx context.Context, f *eventFilter) (*watcher, error) {
	start, err := s.positionAt(ctx, s.backend.Latest(ctx))
	if err != nil {
		return nil, err
	}
	s.hubMu.Lock()
	defer s.hubMu.Unlock()
	if s.hub == nil {
		s.hub = &eventHub{
			server: s, position: start, done: make(chan struct{}),
			byAccount: map[string]map[*watcher]struct{}{}, byType: map[string]map[*watcher]struct{}{},
		}
		var running context.Context
		running, s.hub.stop = context.WithCancel(context.Background())
		go s.hub.run(running) //nolint:contextcheck // it outlives this request
	}
	h := s.hub
	h.users++
	h.mu.Lock()
	defer h.mu.Unlock()
	w := &watcher{hub: h, filter: f, wake: make(chan struct{}, 1), pending: true, through: h.position.Height}
	index, keys := w.filing()
	for _, key := range keys {
		if index[key] == nil {
			index[key] = map[*watcher]struct{}{}
		}
		index[key][w] = struct{}{}
	}
	w.signal()
	return w, nil
}

// filing returns the hub's index that contains w, and its keys there.
func (w *watcher) filing() (index map[string]map[*watcher]struct{}, keys []string) {
	switch f := w.filter; {
	case f.account != "":
		return w.hub.byAccount, []string{f.account}
	case len(f.types) > 0:
		return w.hub.byType, f.types
	}
	return w.hub.byType, []string{""}
}

func (w *watcher) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// close ends the registration, and stops the hub if it was the last.
func (w *watcher) close() {
	h := w.hub
	h.mu.Lock()
	index, keys := w.filing()
	for _, key := range keys {
		if delete(index[key], w); len(index[key]) == 0 {
			delete(index, key)
		}
	}
	h.mu.Unlock()
	h.server.hubMu.Lock()
	h.users--
	last := h.users == 0
	if last {
		h.retire()
	}
	h.server.hubMu.Unlock()
	if last {
		<-h.done // the node closes its store once the requests have ended
	}
}

// retire stops h, and makes later streams start a new hub. The caller holds Server.hubMu.
func (h *eventHub) retire() {
	if h.stop(); h.server.hub == h {
		h.server.hub = nil
	}
}

// hubUpdate tells a stream what has happened since its previous update: nothing matches up to skip, the blocks up to
// the height through may match, and nothing matches from there up to latest.
type hubUpdate struct {
	skip, latest api.StreamPosition
	through      block.Height
	ended        bool // no further update follows
}

func (w *watcher) takeUpdate() (u hubUpdate) {
	w.hub.mu.Lock()
	defer w.hub.mu.Unlock()
	if w.pending {
		u.skip, u.through, w.pending = w.skip, w.through, false
	}
	u.latest, u.ended = w.hub.position, w.hub.ended
	return u
}

// run examines the new blocks until ctx is done or a block cannot be read, and then ends all streams. Their subscribers
// resume, and learn of the cause if it persists.
func (h *eventHub) run(ctx context.Context) {
	defer close(h.done)
	backend := h.server.backend
	events := backend.Subscribe(ctx)
	err := h.examineUpTo(ctx, backend.Latest(ctx))
	for err == nil {
		select {
		case e, open := <-events:
			if !open {
				err = errStreamEnd
			} else if e.Block != nil {
				err = h.examineUpTo(ctx, e.Block.Height)
			}
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	h.server.log.Debug().Err(err).Msg("stopped examining blocks for event streams")
	h.server.hubMu.Lock()
	h.retire()
	h.server.hubMu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended = true
	for _, index := range []map[string]map[*watcher]struct{}{h.byAccount, h.byType} {
		for _, watchers := range index {
			for w := range watchers {
				w.signal()
			}
		}
	}
}

// examineUpTo examines the blocks up to height to. It takes no block slot, so that replays cannot delay live streams.
func (h *eventHub) examineUpTo(ctx context.Context, to block.Height) error {
	for h.position.Height < to { // only this goroutine writes the position
		if err := ctx.Err(); err != nil {
			return err
		}
		reading, cancel := context.WithTimeout(ctx, h.server.cfg.QueryTimeout)
		f, err := h.server.backend.Final(reading, h.position.Height+1)
		cancel()
		if err != nil {
			return err
		}
		if f.Block.Header.Parent != h.position.Hash {
			return errStreamEnd // this node has installed a snapshot of a different chain
		}
		if err := h.examine(f); err != nil {
			return err
		}
	}
	return nil
}

// examine wakes the watchers that match block f, and advances the position to f.
func (h *eventHub) examine(f block.Final) (err error) {
	var events []block.Event
	if f.Events != nil {
		events = f.Events.List
	}
	accounts := &blockAccounts{}
	h.mu.Lock()
	if len(h.byAccount) > 0 && len(events) > 0 {
		h.mu.Unlock() // finding the accounts is slow, and must not hold up the streams
		if accounts, err = findAccounts(f); err != nil {
			return err
		}
		h.server.recentAccounts.add(accounts)
		h.mu.Lock()
	}
	defer h.mu.Unlock()
	match := func(w *watcher) {
		if !w.pending {
			w.pending, w.skip = true, h.position
		}
		w.through = f.Block.Header.Height
		w.signal()
	}
	for account, indexes := range accounts.events {
		for w := range h.byAccount[account] {
			if w.filter.matchesAnyType(events, indexes) {
				match(w)
			}
		}
	}
	types := map[string]bool{}
	for i := range events {
		types[""], types[events[i].Type] = true, true
	}
	for typ := range types {
		for w := range h.byType[typ] {
			match(w)
		}
	}
	h.position = api.StreamPosition{Height: f.Block.Header.Height, Hash: f.Block.Hash()}
	return nil
}
