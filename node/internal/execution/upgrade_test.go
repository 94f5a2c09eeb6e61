package execution

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// nextLedger returns a later version of the ledger with the given handlers.
func nextLedger(h chain.Handlers) chain.App {
	return chain.App{Name: "ledger", Version: "next", Handlers: h}
}

func migratingLedger(migrate func(*chain.Context) error) chain.App {
	return nextLedger(chain.Handlers{chain.Transfers(), chain.OnMigrate(chain.LedgerVersion, migrate)})
}

// failingLedger returns a version whose migration counts its calls and always fails. If hold is not nil, the migration
// first waits until hold is closed.
func failingLedger(migrations *int, hold chan struct{}) chain.App {
	return migratingLedger(func(*chain.Context) error {
		*migrations++
		if hold != nil {
			<-hold
		}
		return errors.New("as asked")
	})
}

// upgradeBlock returns the state after a block with one upgrade message.
func (w *chainFixture) upgradeBlock(on *statemachine.State, typ string) *statemachine.State {
	w.t.Helper()
	tx, err := w.ex.SignUpgrade(on, w.key, statemachine.UpgradeMessage{Type: typ, Version: "next"})
	if err != nil {
		w.t.Fatal(err)
	}
	_, next := w.build(on, tx)
	return next
}

// upgradeFixture returns a chain with two versions, the state in which the second version has been proposed, and a
// counter for the second version's migration, which always fails.
func upgradeFixture(t *testing.T) (w *chainFixture, proposed *statemachine.State, migrations *int) {
	t.Helper()
	w, migrations = newChainFixture(t), new(int)
	var err error
	if w.ex, err = statemachine.New(w.genesis, failingLedger(migrations, nil), chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	_, st, err := w.ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	return w, w.upgradeBlock(st, statemachine.ProposeUpgrade), migrations
}

// TestFailedMigrationWaits verifies that a failed migration is retried only after a delay, however often clients wake
// the engine.
func TestFailedMigrationWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, st, migrations := upgradeFixture(t)
		st = w.upgradeBlock(st, statemachine.InitiateUpgrade)
		r := newRecorder()
		e := w.engine(r, st, st)
		e.BuildOn(replication.Ref{Height: st.Height(), Hash: st.BlockHash()}, 1)
		if _, err := e.runPending(t.Context()); err != nil || *migrations != 0 {
			t.Errorf("%d attempts before enough voters have the code: %v", *migrations, err)
		}
		r.view.Store(&replication.View{MayActivate: true})
		for range 3 {
			if delay, err := e.runPending(t.Context()); err != nil || delay <= 0 || delay > minMigrationBackoff {
				t.Fatal(delay, err)
			}
		}
		if *migrations != 1 {
			t.Errorf("%d attempts at once", *migrations)
		}
	})
}

// TestInitiateEndsWithLeadership verifies that a leader does not switch versions merely because the voters were ready
// in an earlier term.
func TestInitiateEndsWithLeadership(t *testing.T) {
	w, st, _ := upgradeFixture(t)
	var err error
	w.ex, err = statemachine.New(w.genesis, migratingLedger(func(*chain.Context) error { return nil }), chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	r, proposed := newRecorder(), 0
	r.propose = func(*block.Block, func(error)) { proposed++ }
	e := w.engine(r, st, st)
	for want, end := range []func(){e.EndLeadership, func() {}} {
		e.InitiateUpgrade(st.Proposal())
		end()
		e.BuildOn(replication.Ref{Height: st.Height(), Hash: st.BlockHash()}, 2)
		if _, err := e.runPending(t.Context()); err != nil || proposed != want {
			t.Errorf("%d blocks, want %d: %v", proposed, want, err)
		}
	}
}

// TestHungTrial verifies that TryMigrate returns on cancellation even if the migration hangs, so that the
// node can shut down. It must also refuse to start a second trial, which would tie up another CPU.
func TestHungTrial(t *testing.T) {
	w, hold := newChainFixture(t), make(chan struct{})
	migrations := 0
	var err error
	if w.ex, err = statemachine.New(w.genesis, failingLedger(&migrations, hold), chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	_, st, err := w.ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	e := w.engine(newRecorder(), st, st)
	ctx, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer stop()
	for _, want := range []string{"appears to be hung", "earlier trial"} {
		if _, err := e.TryMigrate(ctx, replication.Ref{Hash: st.BlockHash()}, "next"); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	close(hold)
	e.trial <- struct{}{} // wait for the first trial to finish
	if migrations != 1 {
		t.Errorf("%d trials", migrations)
	}
}

// TestTrialIsDeterministic verifies that once a migration has produced two different results for the same state, its
// trials keep failing until the node restarts.
func TestTrialIsDeterministic(t *testing.T) {
	w, migrations := newChainFixture(t), 0
	var err error
	if w.ex, err = statemachine.New(w.genesis, unstableLedger(&migrations), chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	_, st, err := w.ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	e := w.engine(newRecorder(), st, st)
	for range 2 {
		if _, err := e.TryMigrate(t.Context(), replication.Ref{Hash: st.BlockHash()}, "next"); err == nil ||
			!strings.Contains(err.Error(), "not deterministic") {
			t.Error(err)
		}
	}
	if e = w.engine(newRecorder(), st, st); migrations != 4 {
		t.Errorf("%d trials", migrations)
	}
	if _, err := e.TryMigrate(t.Context(), replication.Ref{Hash: st.BlockHash()}, "next"); err != nil {
		t.Errorf("a new start, with a stable migration: %v", err)
	}
}

// unstableLedger returns a version whose migration produces a different result on its first run than on later runs.
func unstableLedger(migrations *int) chain.App {
	return migratingLedger(func(ctx *chain.Context) error {
		*migrations++
		return ctx.Set([]byte("n"), []byte{byte(min(*migrations, 2))})
	})
}

// TestUpgradeStateIsStored verifies that the state of the last block before a version switch is checkpointed however
// busy the disk is, and even after a crash. Nodes that run only the new version cannot execute the earlier blocks, so
// the chain stalls until they can fetch that state.
func TestUpgradeStateIsStored(t *testing.T) {
	w, _, _ := upgradeFixture(t)
	cfg := w.config(newRecorder())
	st, err := w.restart(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	var states []*statemachine.State
	for _, typ := range []string{statemachine.ProposeUpgrade, statemachine.InitiateUpgrade} {
		tx, err := w.ex.SignUpgrade(st, w.key, statemachine.UpgradeMessage{Type: typ, Version: "next"})
		if err != nil {
			t.Fatal(err)
		}
		var b *block.Block
		b, st = w.build(st, tx)
		w.commit(b)
		w.sign(b)
		states = append(states, st)
	}
	synctest.Test(t, func(t *testing.T) {
		c := newCheckpointer(&cfg, nil)
		for range maxCheckpointQueue {
			c.maybeSchedule(t.Context(), states[0])
		}
		go c.maybeSchedule(t.Context(), st)
		synctest.Wait()
		for range maxCheckpointQueue {
			<-c.queue
		}
		synctest.Wait()
		if len(c.queue) != 1 || <-c.queue != st {
			t.Error("the state of the switch is skipped while others are written")
		}
	})
	if _, err := w.restart(&cfg); err != nil {
		t.Fatal(err)
	}
	if cp, _ := w.store.Checkpoint(); cp.Height != st.Height() {
		t.Errorf("the newest stored state after a crash is that of block %d, want %d", cp.Height, st.Height())
	}
}

// TestRequestedCheckpointWaitsForOlderOnes verifies that a checkpoint that a peer requests does not supersede an older
// state that is still queued, because the older state may belong to a version switch.
func TestRequestedCheckpointWaitsForOlderOnes(t *testing.T) {
	for range 10 { // repeat, because select chooses at random
		synctest.Test(t, func(t *testing.T) {
			w := newChainFixture(t)
			cfg := w.config(newRecorder())
			cfg.State.Archive = true
			st, err := w.restart(&cfg)
			if err != nil {
				t.Fatal(err)
			}
			var states []*statemachine.State
			for nonce := range uint64(2) {
				var b *block.Block
				b, st = w.build(st, w.tx(0, nonce))
				w.commit(b)
				states = append(states, st)
			}
			c := newCheckpointer(&cfg, NewFinalChain(w.store, nil, st))
			c.queue <- states[0]
			if err := c.final.RequestCheckpoint(); err != nil {
				t.Fatal(err)
			}
			go c.run(t.Context())
			synctest.Wait()
			stored, err := w.store.Checkpoints()
			if !slices.ContainsFunc(stored, func(cp blockstore.Checkpoint) bool { return cp.Height == 1 }) {
				t.Fatalf("checkpoints %v, %v", stored, err)
			}
		})
	}
}

// TestCrashingMigrationIsNotRetried verifies that the supervisor is told which migration is being tried. If the
// process crashes during that trial, the next process must not try it again.
func TestCrashingMigrationIsNotRetried(t *testing.T) {
	w, st, migrations := upgradeFixture(t)
	cfg := w.config(newRecorder())
	s := &supervisor{}
	cfg.Supervisor = s
	on := replication.Ref{Height: st.Height(), Hash: st.BlockHash()}
	e := w.engineWith(cfg, st, st)
	if _, err := e.TryMigrate(t.Context(), on, "next"); err == nil || !strings.Contains(err.Error(), "as asked") {
		t.Error(err)
	}
	e.trial <- struct{}{} // wait for the trial to finish
	if len(s.started) != 1 || s.ended != 1 {
		t.Fatalf("begun %v, %d ended", s.started, s.ended)
	}
	s.poison = map[[32]byte]string{s.started[0]: "the trial"}
	if _, err := w.engineWith(cfg, st, st).TryMigrate(t.Context(), on, "next"); err == nil ||
		!strings.Contains(err.Error(), "crashed in an earlier trial") {
		t.Error(err)
	}
	if *migrations != 1 {
		t.Errorf("%d trials", *migrations)
	}
}
