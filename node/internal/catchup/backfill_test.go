package catchup

import (
	"context"
	"errors"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/pace/pacetest"
	"github.com/baton-ha/baton/node/internal/health"
)

var errPruned = errors.New("no member has it")

// newBackfill returns a Backfill for a node that stores blocks 90 to 100. The other members store the blocks from base
// on.
func newBackfill(t *testing.T, base block.Height) (*Backfill, *blockstore.Store) {
	t.Helper()
	blocks := storetest.Chain(100)
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks)
	storetest.Prune(t, s, 90)
	return NewBackfill(Deps{Store: s, Archive: oldBlocks{blocks: blocks, base: base}}), s
}

// oldBlocks is a fake Archive that serves the blocks from base on.
type oldBlocks struct {
	Archive
	blocks []*block.Block
	base   block.Height
}

func (o oldBlocks) OldBlocks(_ context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return func(yield func(block.Final, error) bool) {
		for h := from; h <= to; h++ {
			if h < o.base {
				yield(block.Final{}, errPruned)
				return
			}
			if !yield(storetest.Final(o.blocks[h]), nil) {
				return
			}
		}
	}
}

// unsavedFrom is a fake backup that lacks the blocks from the given height on.
type unsavedFrom block.Height

func (u unsavedFrom) RetentionHeight() (block.Height, bool) { return block.Height(u), true }

// lowDiskUntil is a health check that reports low disk space until the given time.
type lowDiskUntil time.Time

func (l lowDiskUntil) CheckHealth(now time.Time) []api.Problem {
	if now.Before(time.Time(l)) {
		return []api.Problem{{Reason: api.ReasonDiskLow}}
	}
	return nil
}

// TestBackfillOfUnsavedBlocks verifies that blocks that are not yet backed up are fetched even beyond the retention
// limit, unless the disk has been low on space.
func TestBackfillOfUnsavedBlocks(t *testing.T) {
	for lowFor, want := range map[time.Duration]block.Height{0: 40, 3 * backfillCheckInterval: 80} {
		synctest.Test(t, func(t *testing.T) {
			blocks := storetest.Chain(100)
			s := installedStore(t, blocks, 90)
			final, archive := fakeChain{retainFrom: 80}, oldBlocks{blocks: blocks}
			monitor := health.NewMonitor(zerolog.Nop(), prometheus.NewRegistry())
			b := NewBackfill(Deps{
				Store: s, Chain: final, Archive: archive, Monitor: monitor,
				Backups: unsavedFrom(40),
			})
			ctx, cancel := context.WithTimeout(t.Context(), 10*backfillCheckInterval) // in virtual time
			defer cancel()
			go monitor.Run(ctx, lowDiskUntil(time.Now().Add(lowFor)))
			b.Run(ctx)
			if s.Base() != want {
				t.Errorf("after a disk that was low for %v: blocks from %d on, want %d", lowFor, s.Base(), want)
			}
		})
	}
}

func TestBackfillOfUnindexedBlocks(t *testing.T) {
	blocks := storetest.Chain(100)
	s := installedStore(t, blocks, 90)
	final, archive := fakeChain{retainFrom: 80, indexed: 40}, oldBlocks{blocks: blocks}
	_, err := NewBackfill(Deps{Store: s, Chain: final, Archive: archive}).fetchNextBlocks(t.Context())
	if err != nil || s.Base() != final.indexed {
		t.Errorf("backfilled down to block %d, %v; want %d", s.Base(), err, final.indexed)
	}
}

// TestBackfill verifies that missing blocks are fetched down to the retention limit, or down to the oldest block that a
// member still has.
func TestBackfill(t *testing.T) {
	for _, test := range []struct{ lowest, base, want block.Height }{{1, 1, 1}, {71, 1, 71}, {1, 50, 50}, {1, 90, 90}} {
		b, s := newBackfill(t, test.base)
		var err error
		for err == nil && s.Base() > test.lowest {
			_, err = b.backfillBatch(t.Context(), s.Base(), test.lowest)
		}
		if s.Base() != test.want || (err != nil) != (test.want > test.lowest) {
			t.Errorf("%+v: down to %d, %v", test, s.Base(), err)
		}
		for h := s.Base(); h <= 100; h++ {
			if f, err := s.Final(h); err != nil || f.CTerm != 1 {
				t.Errorf("%+v: block %d has the certificate %d, %v", test, h, f.CTerm, err)
			}
		}
	}
}

// The events count towards the size of a batch, because they can be much larger than their block.
func TestBatchCountsEvents(t *testing.T) {
	large := &block.Events{List: []block.Event{{Fields: make([]byte, batchBytes/2)}}}
	b := NewBackfill(Deps{Archive: withEvents{oldBlocks{blocks: storetest.Chain(2)}, large}})
	if _, bytes, err := b.fetchBlocks(t.Context(), 1, 1); err != nil || bytes < large.Size() {
		t.Errorf("one block counts as %d bytes, %v", bytes, err)
	}
	if _, _, err := b.fetchBlocks(t.Context(), 1, 2); !errors.Is(err, errTooLarge) {
		t.Errorf("two blocks: %v", err)
	}
}

// withEvents replaces the events of every block of an Archive.
type withEvents struct {
	Archive
	events *block.Events
}

func (a withEvents) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	return func(yield func(block.Final, error) bool) {
		for f, err := range a.Archive.OldBlocks(ctx, from, to) {
			if f.Events = a.events; !yield(f, err) {
				return
			}
		}
	}
}

// installedStore returns a store with the blocks from base to 100, as if a snapshot had been installed at 100.
func installedStore(t *testing.T, blocks []*block.Block, base block.Height) *blockstore.Store {
	t.Helper()
	s := storetest.Open(t, vfs.NewMem())
	storetest.WriteChain(t, s, blocks[:1])
	storetest.Install(t, s, blocks[100])
	var finals []block.Final
	for _, b := range blocks[base:100] {
		finals = append(finals, storetest.Final(b))
	}
	if err := s.PrependBlocks(finals); err != nil {
		t.Fatal(err)
	}
	return s
}

// fakeChain is a Chain that only reports which blocks the node must keep.
type fakeChain struct {
	Chain
	indexed    block.Height
	retainFrom block.Height
}

func (c fakeChain) KeptAbove() (block.Height, bool) { return c.indexed, c.indexed > 0 }

func (c fakeChain) RetainFrom() (block.Height, error) { return max(c.retainFrom, 1), nil }

// A backfill keeps to its share of the CPU on a starved machine, and runs at full speed on an idle machine.
func TestBackfillIsPacedWhileStarved(t *testing.T) {
	const batches, batchTime = 12, 100 * time.Millisecond
	blocks := storetest.Chain(batches * batchBlocks)
	took := func(timerDelay time.Duration) (d, paced time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			s := storetest.Open(t, vfs.NewMem())
			storetest.WriteChain(t, s, blocks[:1])
			storetest.Install(t, s, blocks[len(blocks)-1])
			cpu := &pacetest.CPU{SliceTime: batchTime}
			cpu.SetDelay(timerDelay)
			b := NewBackfill(Deps{Store: s, Chain: fakeChain{}, Archive: oldBlocks{blocks: blocks}, CPU: cpu})
			started := time.Now()
			for s.Base() > 1 {
				if _, err := b.fetchNextBlocks(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(batchTime)
			}
			d, paced = time.Since(started), cpu.Used()
		})
		return d, paced
	}
	idle, _ := took(0)
	if idle != batches*batchTime {
		t.Errorf("the backfill took %v on an idle machine, want %v", idle, batches*batchTime)
	}
	if starved, paced := took(batchTime / 2); starved < 3*idle || paced != (batches-1)*batchTime {
		t.Errorf("the backfill took %v on a starved machine, and paced %v; want at least %v, and all but one batch",
			starved, paced, 3*idle)
	}
}
