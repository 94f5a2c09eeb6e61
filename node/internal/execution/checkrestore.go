package execution

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// CheckRestore returns the error with which [Restore] would refuse the directory r because of the genesis file, the
// application or the processor key. It applies the same blocks, but only in memory. It ignores cfg.Store, and checks
// no key if cfg.Keys is nil.
func CheckRestore(ctx context.Context, cfg Config, r *blockstore.Reader) error {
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
	for tip, _ := r.Tip(); st.Height() < tip && ctx.Err() == nil; {
		b, err := r.Block(st.Height() + 1)
		if err != nil {
			return fmt.Errorf("read block %d: %w", st.Height()+1, err)
		}
		next, _, err := cfg.Executor.Restore(st, b, r)
		if b.Header.Height > r.Committed().Height && statemachine.IsInvalidBlock(err) {
			break // the node would start without this block
		}
		if err != nil {
			return explainRestoreError(cfg.Executor, r, st, b, err)
		}
		if st = next; st.Height() <= storedFinalHeight(r) {
			final = st
		}
	}
	if ctx.Err() != nil || cfg.Keys == nil {
		return ctx.Err()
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
