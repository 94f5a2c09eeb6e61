package execution

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// alarmApp returns the ledger with a scheduled message that is due one minute after genesis.
func alarmApp() chain.App {
	app := chain.Ledger()
	app.Genesis = func(ctx *chain.Context, g *chain.Genesis) error {
		_, err := ctx.Schedule(ctx.Time().Add(time.Minute),
			map[string]any{"type": "transfer", "to": g.Processor.PublicKey, "asset": "native", "amount": "1"})
		return err
	}
	return app
}

type fullDisk bool

func (fullDisk) NoSpace() bool    { return false } // the full disk is another voter's
func (d fullDisk) ReadOnly() bool { return bool(d) }

func TestTimerDelay(t *testing.T) {
	w := newChainFixture(t)
	w.ex = w.executor(w.genesis, alarmApp())
	genesis, st, err := w.ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	on, dueMs := buildTarget{tip: replication.Ref{Hash: st.BlockHash()}, term: 1}, st.TimeMs()+60_000
	for name, c := range map[string]struct {
		nowMs          int64
		full, inFlight bool
		want           time.Duration
	}{
		"long before":       {nowMs: dueMs - 50_000, want: maxTimerWait},
		"just before":       {nowMs: dueMs - 1, want: time.Millisecond},
		"due":               {nowMs: dueMs},
		"a full disk":       {nowMs: dueMs, full: true, want: maxTimerWait},
		"a block in flight": {nowMs: dueMs, inFlight: true, want: untilSignal},
	} {
		cfg := w.config(newRecorder())
		cfg.Disk = fullDisk(c.full)
		e := w.engineWith(cfg, st, st)
		if c.inFlight {
			e.inflight.add(proposal{block: genesis}, time.Now())
		}
		if got := e.timerDelay(on, c.nowMs); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}

	r := newRecorder()
	var proposed *block.Block
	r.propose = func(b *block.Block, _ func(error)) { proposed = b }
	if _, err := w.engine(r, st, st).buildOn(t.Context(), on, dueMs, true); err != nil ||
		proposed == nil || len(proposed.Txs) != 1 {
		t.Errorf("without a client this node proposes %+v, %v", proposed, err)
	}
}
