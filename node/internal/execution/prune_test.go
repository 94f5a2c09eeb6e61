package execution

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
)

// pruneFixture is a chain with one block per hour and a checkpoint every ten blocks. Its block times are years away
// from the local clock.
type pruneFixture struct {
	*chainFixture
	*checkpointer
}

func newPruneFixture(t *testing.T, period time.Duration) pruneFixture {
	t.Helper()
	w := newChainFixture(t)
	cfg := w.config(newRecorder())
	cfg.Retention.Period = settings.Duration(period)
	cfg.State.Keep = 2
	st, err := w.restart(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	return pruneFixture{w, newCheckpointer(&cfg, cfg.newFinalChain(nil, st))}
}

func (f pruneFixture) growTo(height block.Height) {
	f.t.Helper()
	for st := f.final.State(); st.Height() < height; st = f.final.State() {
		spec := chain.BuildSpec{Proposer: "other", Term: 1, NowMs: st.TimeMs() + time.Hour.Milliseconds()}
		b, next, _, err := f.ex.Build(st, spec, []*chain.Tx{f.tx(0, uint64(st.Height()))})
		if err != nil {
			f.t.Fatal(err)
		}
		f.commit(b)
		f.sign(b)
		f.final.add(block.Final{Block: b}, next)
		if next.Height()%10 == 0 {
			if err := f.write(f.t.Context(), next); err != nil {
				f.t.Fatal(err)
			}
		}
	}
}

// wantBase prunes, and checks that the blocks and the receipts start at the given height.
func (f pruneFixture) wantBase(want block.Height) {
	f.t.Helper()
	if err := f.prune(f.t.Context()); err != nil || max(f.store.Base(), 1) != want {
		f.t.Fatalf("blocks start at %d, want %d: %v", f.store.Base(), want, err)
	}
	for h := block.Height(1); h <= f.final.Height(); h++ {
		if _, found, err := f.final.Receipt(f.tx(0, uint64(h-1)).Hash()); err != nil || found != (h >= want) {
			f.t.Fatalf("receipt in block %d with base %d: found = %t, %v", h, want, found, err)
		}
	}
}

func TestPruneByChainTime(t *testing.T) {
	for period, want := range map[time.Duration]block.Height{0: 1, 100 * time.Hour: 1, 24 * time.Hour: 20} {
		f := newPruneFixture(t, period)
		f.growTo(45)
		f.wantBase(want)
		if from, err := f.final.RetainFrom(); from != want || err != nil {
			t.Errorf("period %v: RetainFrom = %d, %v; want %d", period, from, err, want)
		}
	}
}

// unsavedFrom is a fake backup that lacks the blocks from the given height on.
type unsavedFrom block.Height

func (u unsavedFrom) RetentionHeight() (block.Height, bool) { return block.Height(u), true }

func TestPruneKeepsNeededBlocks(t *testing.T) {
	f := newPruneFixture(t, time.Hour)
	endExport := f.final.HoldBlocks()
	f.final.KeepBlocksAbove(5)
	f.cfg.Backups = unsavedFrom(8)
	f.growTo(30)
	f.wantBase(1)
	endExport()
	f.wantBase(5)
	f.final.KeepBlocksAbove(100)
	f.wantBase(8)

	// A snapshot download or an export keeps the blocks of the checkpoints at 20 and 30, but not the older blocks.
	endDownload := f.final.HoldStates()
	f.cfg.Backups = nil
	f.growTo(60)
	f.wantBase(20)
	endDownload()
	f.wantBase(50)

	// Only the latest state.keep checkpoints need their blocks.
	f.cfg.State.Archive = true
	f.growTo(80)
	f.wantBase(70)
}
