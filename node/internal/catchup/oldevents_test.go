package catchup

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/settings"
)

// A node that was set up again gets all events of the blocks that it has, even if another member answers wrongly.
func TestOldEvents(t *testing.T) {
	blocks := storetest.Chain(100)
	var all []*block.Events // newest last
	var newest block.Hash
	for _, h := range []block.Height{10, 60, 61, 95} {
		e := &block.Events{Height: h, Previous: newest, List: []block.Event{{Type: "sold", Fields: []byte(`{}`)}}}
		all, newest = append(all, e), e.Hash()
	}
	fs := vfs.NewMem()
	s := storetest.Open(t, fs)
	storetest.WriteChain(t, s, blocks)
	storetest.Prune(t, s, 50)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	storetest.Edit(t, fs, storetest.Dir, func(db *pebble.DB) error { // as if a snapshot had been installed at 100
		return db.Set([]byte("mevents"), []byte{0, 0, 0, 0, 0, 0, 0, 101}, pebble.Sync)
	})
	s = storetest.Open(t, fs)

	asked := 0
	members := oldEvents{
		newest: newest,
		ask: func(id string, below block.Height) (*block.Events, error) {
			asked++
			switch id {
			case "away":
				return nil, context.DeadlineExceeded
			case "liar":
				return &block.Events{Height: below - 1, Previous: newest, List: all[0].List}, nil
			}
			for _, e := range slices.Backward(all) {
				if e.Height < below {
					return e, nil
				}
			}
			return nil, nil
		},
	}
	o := &OldEvents{Deps: Deps{Store: s, Chain: members, Archive: members, Retention: settings.Retention{Blocks: 51}}}
	if _, err := s.Events(95); !errors.Is(err, blockstore.ErrNoEvents) {
		t.Fatalf("events before the test: %v", err)
	}
	for {
		bytes, err := o.step(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if bytes == 0 {
			break
		}
		if o.Reached() == 0 {
			t.Error("the others may be removed, although only they have the older events")
		}
	}
	for h := block.Height(50); h <= 100; h++ {
		var want *block.Events
		for _, e := range all {
			if e.Height == h {
				want = e
			}
		}
		if e, err := s.Events(h); err != nil || (e == nil) != (want == nil) || e != nil && e.Hash() != want.Hash() {
			t.Errorf("block %d: %+v %v, want %+v", h, e, err, want)
		}
	}
	if o.Reached() != 0 {
		t.Error("something is missing at the end")
	}
	if want := 2 + 4; asked != want { // the last answer is below the blocks of this node
		t.Errorf("%d questions, want %d", asked, want)
	}
}

// oldEvents is a chain whose newest events are in block 95, and three members.
type oldEvents struct {
	Chain
	Archive
	newest block.Hash
	ask    func(id string, below block.Height) (*block.Events, error)
}

func (o oldEvents) NewestEvents() (block.Height, block.Hash, error) { return 95, o.newest, nil }

func (oldEvents) Height() block.Height { return 100 }

func (oldEvents) EventSources() []string { return []string{"away", "liar", "good"} }

func (o oldEvents) EventsBelow(_ context.Context, id string, below block.Height) (*block.Events, error) {
	return o.ask(id, below)
}
