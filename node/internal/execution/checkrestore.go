package execution

import (
	"cmp"
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/raftify/driver"
)

// CheckRestore returns the error with which [Restore] would refuse the directory r because of the genesis file, the
// application or the processor key. It applies the same blocks, but only in memory, and leaves cfg.Store nil. If
// cfg.Keys is set, the directory must belong to the processor cfg.ID. Otherwise no key is checked.
func CheckRestore(ctx context.Context, cfg Config, r *blockstore.Reader) error {
	if hs, err := driver.DecodeState(r.Election()); cfg.Keys != nil && err == nil && string(hs.ID) != cfg.ID {
		return fmt.Errorf("%w: the state was written by %q, but this node is %q", driver.ErrWrongID, hs.ID, cfg.ID)
	}
	if r.Empty() {
		return nil
	}
	st, err := loadFirstState(&cfg, r)
	if err != nil {
		return err
	}
	if err := checkAppVersion(&cfg, r, st); err != nil {
		return err
	}
	final := st
	tip, _ := r.Tip()
	cfg.Interrupt = ctx.Done()
	for progress := newProgress(&cfg, "checking blocks", tip-min(st.Height(), tip)); st.Height() < tip; {
		b, err := r.Block(st.Height() + 1)
		if err != nil {
			return fmt.Errorf("read block %d: %w", st.Height()+1, err)
		}
		next, _, err := cfg.Executor.Restore(st, b, r)
		if b.Header.Height > r.Committed().Height && statemachine.IsInvalidBlock(err) {
			break // the node would start without this block
		}
		if err := cmp.Or(err, progress.step()); err != nil {
			return explainRestoreError(cfg.Executor, r, st, b, err)
		}
		if st = next; st.Height() <= storedFinalHeight(r) {
			final = st
		}
	}
	if cfg.Keys == nil {
		return nil
	}
	return cfg.Keys.CheckConfiguredKey(final.Signers(), final.Height())
}

// loadFirstState checks that r belongs to the configured chain, and returns the state that a replay starts from.
func loadFirstState(cfg *Config, r *blockstore.Reader) (*statemachine.State, error) {
	genesis, err := cfg.Executor.BlockZero(r)
	if err != nil {
		return nil, fmt.Errorf("build genesis block: %w", err)
	}
	if err := CheckGenesis(r, cfg.Executor, genesis); err != nil {
		return nil, err
	}
	if cp, ok := r.Checkpoint(); ok {
		return loadCheckpoint(r, cp, cfg.MapOptions())
	}
	_, st, err := cfg.Executor.Genesis(r, cfg.MapOptions()...)
	return st, err
}
