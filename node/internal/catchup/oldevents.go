package catchup

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/wait"
)

// OldEvents fetches the events of the blocks that an installed snapshot has skipped, the newest first. This node has
// not executed these blocks, and when all machines have been replaced one after another, nobody else has. The state has
// the hash of the newest events, and the events of each block have the hash of the previous events. So no member can
// invent or omit events.
type OldEvents struct {
	Deps
	source int // of the last good answer: each block is a request, and a dead member would delay every one

	reached atomic.Uint64 // see Reached
}

// Reached returns the height of the oldest events so far, while older ones keep arriving. It returns 0 if none are
// missing, and also if all members have answered without the next ones: those are on no machine. It is safe for
// concurrent use.
func (o *OldEvents) Reached() block.Height { return block.Height(o.reached.Load()) }

// Run fetches events while some are missing, until ctx ends.
func (o *OldEvents) Run(ctx context.Context) {
	for pause := backfillCheck; wait.Sleep(ctx, pause); {
		if !o.hasSpace() {
			pause = backfillCheck
			continue
		}
		bytes, err := o.step(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			o.Repairer.Report(err)
			o.Logger.Debug().Err(err).Msg("fetch older events")
			pause = backfillRetry
		case bytes > 0:
			pause = time.Duration(bytes) * time.Second / backfillRate
		default:
			pause = backfillCheck
		}
	}
}

var errNoOlderEvents = errors.New("no other member has the events before the oldest ones here")

// step fetches the events of one block. It returns their size, with the cost of a write, or 0 if none are missing.
func (o *OldEvents) step(ctx context.Context) (bytes int, err error) {
	var reached block.Height
	defer func() { o.reached.Store(uint64(reached)) }()
	below, want, err := o.missingEvents(ctx)
	if err != nil || below == 0 {
		return 0, err
	}
	if want.IsZero() {
		return 0, o.Store.PrependEvents(below, nil)
	}
	problem, sources := errNoOlderEvents, o.Archive.EventSources()
	for i := range sources {
		at := (o.source + i) % len(sources)
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		e, err := o.Archive.EventsBelow(asking, sources[at], below)
		cancel()
		if err == nil && e != nil && e.Height < below && e.Hash() == want {
			o.source = at
			reached = e.Height
			return len(e.Encode()) + blockCost, o.Store.PrependEvents(below, e)
		}
		if err != nil {
			reached = o.Reached() // that member may have them, and must not be replaced meanwhile
		}
		problem = errors.Join(problem, err)
	}
	return 0, problem
}

// missingEvents returns the height below which events are missing, and the hash of the newest of them. The hash is zero
// if the chain has no older events. The height is 0 if none are missing.
func (d *Deps) missingEvents(ctx context.Context) (below block.Height, want block.Hash, err error) {
	for {
		below, oldest, err := d.Store.MissingEvents()
		if err != nil || below == 0 {
			return 0, want, err
		}
		if oldest != nil {
			return below, oldest.Previous, nil
		}
		newest, want, err := d.Chain.NewestEvents()
		if err != nil || newest < below {
			return below, want, err
		}
		// The store is about to get newer events, which have the wanted hash.
		if !wait.Sleep(ctx, storeLag) {
			return 0, want, ctx.Err()
		}
	}
}

// storeLag is about how long it takes until the store has committed a final block.
const storeLag = 50 * time.Millisecond

// askTimeout is how long a member may take to answer.
const askTimeout = 5 * time.Second
