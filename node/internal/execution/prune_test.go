package execution

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// pruneFixture is a chain with one block per hour and a checkpoint every ten blocks.
type pruneFixture struct {
	*chainFixture
	*checkpointer
	machine *manualClock
}

func newPruneFixture(t *testing.T, period time.Duration) pruneFixture {
	t.Helper()
	w := newChainFixture(t)
	f := pruneFixture{chainFixture: w, machine: &manualClock{wall: w.genesis.Created.Add(time.Second)}}
	return f.restartWith(period)
}

// restartWith returns the fixture after a crash and a restart with the given retention period.
func (f pruneFixture) restartWith(period time.Duration) pruneFixture {
	f.t.Helper()
	cfg := f.config(newRecorder())
	cfg.Retention.Period, cfg.MachineClock = settings.Duration(period), f.machine
	cfg.State.Keep, cfg.State.CheckpointBlocks = 2, 10
	restored, err := Restore(cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.checkpointer = newCheckpointer(&cfg, restored.Final)
	return f
}

func (f pruneFixture) growTo(height block.Height) {
	f.t.Helper()
	for st := f.final.State(); st.Height() < height; st = f.final.State() {
		f.machine.advance(time.Hour)
		spec := statemachine.BuildSpec{Proposer: "other", Term: 1, NowMs: f.machine.wall.UnixMilli()}
		b, next, _, err := f.ex.Build(st, spec, []*statemachine.Tx{f.tx(0, uint64(st.Height()))})
		if err != nil {
			f.t.Fatal(err)
		}
		f.events[b.Hash()] = next.Events()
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

// wantHold checks the hold that the latest pruning pass has reported.
func (f pruneFixture) wantHold(want api.PruningHold) {
	f.t.Helper()
	if got := f.final.PruningHold(); got != want {
		f.t.Fatalf("pruning hold is %q, want %q", got, want)
	}
}

func TestPruneByChainTime(t *testing.T) {
	for period, want := range map[time.Duration]block.Height{0: 1, 100 * time.Hour: 1, 24 * time.Hour: 20} {
		f := newPruneFixture(t, period)
		f.growTo(45)
		f.wantBase(want)
		f.machine.advance(year) // nothing expires while the chain is idle
		f.wantBase(want)
		f.wantHold("")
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
	f.wantHold(api.HoldExport)
	endExport()
	f.wantBase(5)
	f.wantHold(api.HoldIndex)
	f.final.KeepBlocksAbove(100)
	f.wantBase(8)
	f.wantHold(api.HoldBackup)

	// A snapshot download or an export keeps the blocks of the checkpoints at 20 and 30, but not the older blocks.
	endDownload := f.final.HoldStates()
	f.cfg.Backups = nil
	f.growTo(60)
	f.wantBase(20)
	f.wantHold(api.HoldCheckpoint)
	endDownload()
	f.wantBase(50)
	f.wantHold("") // the checkpoints keep fewer than state.checkpoint_blocks expired blocks

	// Only the latest state.keep checkpoints need their blocks.
	f.cfg.State.Archive = true
	f.growTo(80)
	f.wantBase(70)
}

// A hold is reported only if it keeps blocks that have been expired for a tenth of the period.
func TestShortHoldIsNotReported(t *testing.T) {
	f := newPruneFixture(t, 50*time.Hour)
	f.cfg.Backups = unsavedFrom(10)
	f.growTo(66)
	f.wantBase(10)
	f.wantHold("")
	f.growTo(67)
	f.wantBase(10)
	f.wantHold(api.HoldBackup)
}

func TestPruneAfterClockError(t *testing.T) {
	f := newPruneFixture(t, 24*time.Hour)
	f.growTo(45)
	f.wantBase(20)

	// Block 46 is stamped a year ahead, and the later blocks repeat its time. The error lasts an hour, in which the
	// retention clock advances by two hours.
	f.machine.jump(year)
	f.growTo(46)
	f.wantBase(22)
	f.wantHold(api.HoldClock)
	f.machine.jump(-year)
	f = f.restartWith(24 * time.Hour)
	f.wantBase(22)
	f.wantHold("")

	// The blocks from before the error expire as usual, but the others are kept until their time has come.
	f.growTo(100)
	f.wantBase(45)
	f.wantHold(api.HoldClock)
	f.machine.advance(year)
	f.growTo(140)
	f.wantBase(115)
	f.wantHold("")
}

// Downtime is not reported as long as no block is overdue.
func TestDowntimeWithinPeriodIsNotReported(t *testing.T) {
	f := newPruneFixture(t, 100*time.Hour)
	f.final.clock.save(true)
	f.growTo(1) // also waits for the clock to be written
	f.machine.advance(50 * time.Hour)
	f = f.restartWith(100 * time.Hour)
	f.growTo(5)
	f.wantBase(1)
	f.wantHold("")
}

func TestPruneAfterDowntime(t *testing.T) {
	f := newPruneFixture(t, 24*time.Hour)
	f.growTo(45)
	f.wantBase(20)
	f.machine.advance(100 * time.Hour)
	f = f.restartWith(24 * time.Hour)
	f.wantBase(20)
	f.wantHold("") // the chain has been idle

	f.growTo(46)
	f.wantBase(22)
	f.wantHold(api.HoldClock)

	// A shorter period takes effect at once.
	f = f.restartWith(20 * time.Hour)
	f.wantBase(26)

	// The node catches up after running for as long as it was down.
	f.growTo(145)
	f.wantBase(124)
	f.wantHold("")
}

// A node that has kept all blocks for a while must not resume from the time at which it last pruned.
func TestRetentionOffResetsClock(t *testing.T) {
	f := newPruneFixture(t, 24*time.Hour)
	f.growTo(30)
	f.wantBase(5)
	f = f.restartWith(0)
	f.runClock(t.Context())
	f.growTo(70)
	f.restartWith(24 * time.Hour).wantBase(45)
}
