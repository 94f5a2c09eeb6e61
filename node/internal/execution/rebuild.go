package execution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// ErrStateCorrupt is returned when the stored state is no longer readable (PROTOCOL R25). The next Restore or
// NewFollower rebuilds it from an older checkpoint or from genesis.
var ErrStateCorrupt = errors.New("stored state is corrupt: restart the node to rebuild the state")

// replayHint tells the operator how to avoid waiting for a replay, and whether the replay can repair the node at all.
func replayHint(store *blockstore.Store) string {
	if blockstore.IsCorruption(store.Check()) {
		return blockstore.CorruptTableHint
	}
	return "if the other nodes are healthy, you can skip the replay by running `reinit` on the stopped node"
}

// rollBackState reverts the store to its latest intact checkpoint, or to genesis if there is none. The corrupt state
// may be the only copy of nearly all its entries, so rollBackState deletes nothing unless checkRebuild succeeds. cause
// is nil if an earlier run found the corruption.
func rollBackState(cfg *Config, cause error) error {
	cfg.Logger.Warn().AnErr("cause", cause).Msg("stored state is corrupt; looking for an intact checkpoint")
	intact, err := findIntactCheckpoint(cfg)
	if err != nil {
		return err
	}
	if err := cfg.Store.Check(); blockstore.IsCorruption(err) {
		cfg.Logger.Error().Err(err).Msg(blockstore.CorruptTableHint)
	}
	if err := checkRebuild(cfg, intact); err != nil {
		return fmt.Errorf("the stored state is corrupt and cannot be rebuilt, so it was left unchanged: %w", err)
	}
	if intact == nil {
		cfg.Logger.Warn().Msg("discarding corrupt state; replaying all blocks from genesis; " + replayHint(cfg.Store))
	} else {
		cfg.Logger.Warn().Uint64("height", uint64(intact.Height)).Msg("resuming from the last intact checkpoint")
	}
	return cfg.Store.ResetState(intact)
}

// findIntactCheckpoint returns the latest intact checkpoint whose block is stored, or nil if there is none.
func findIntactCheckpoint(cfg *Config) (*blockstore.Checkpoint, error) {
	store := cfg.Store
	all, err := store.Checkpoints()
	if err != nil {
		all = nil // the list itself is corrupt, and only a full reset rewrites it
	}
	progress := newProgress(cfg, "checking state nodes", 0)
	var reached []byte
	visit := func(pos []byte, _ int) error {
		reached = pos
		return progress.step()
	}
	for _, cp := range slices.Backward(all) {
		if cp.Height < store.Base() {
			break
		}
		// Checkpoints share most of their nodes, so look first where the later checkpoint was corrupt.
		from := reached
		err := store.WalkState(cp, from, visit)
		if err == nil && len(from) > 0 {
			err = store.WalkState(cp, nil, visit)
		}
		if err == nil {
			return &cp, nil
		}
		if !blockstore.IsStateUnusable(err) {
			return nil, fmt.Errorf("check checkpoint %d: %w", cp.Height, err)
		}
		cfg.Logger.Warn().Err(err).Uint64("height", uint64(cp.Height)).Msg("found corrupt state checkpoint")
	}
	return nil, nil
}

// checkRebuild checks that this node has everything that it needs to get from the given checkpoint, or from genesis if
// that is nil, to its latest checkpoint: the initial state, intact blocks, and their application versions. Only the
// replay itself can reveal a block that the application now executes differently.
func checkRebuild(cfg *Config, from *blockstore.Checkpoint) error {
	store, ex := cfg.Store, cfg.Executor
	latest, ok := store.Checkpoint()
	if !ok {
		return nil
	}
	if from == nil && store.Base() > 1 {
		return fmt.Errorf("the blocks below height %d are not stored: %s", store.Base(), blockstore.ReinitHint)
	}
	if _, _, err := restoreGenesis(cfg, nil); err != nil { // detects the genesis file of another chain
		return err
	}
	start := cmp.Or(from, &blockstore.Checkpoint{}).Height
	progress := newProgress(cfg, "checking blocks", latest.Height-start+1)
	for h := start; h <= latest.Height; h++ {
		b, err := store.Block(h)
		if err := cmp.Or(err, progress.step()); err != nil {
			return err
		}
		if version := b.Header.ChainVersion; h > start && !ex.HasCode(version) {
			return missingVersionError(ex, h, version)
		}
	}
	if from != nil {
		return nil
	}
	_, st, err := ex.Genesis(nil)
	if err == nil && st.IsPlaceholder() {
		err = errors.New("this binary does not reproduce the genesis state: " +
			"install the binary that built the chain's blocks")
	}
	return err
}

// missingVersionError returns the error for a binary that no longer contains the application version of block h.
func missingVersionError(ex *statemachine.Executor, h block.Height, version string) error {
	return fmt.Errorf(
		"%w: block %d requires version %s, but this binary contains only %s: install a binary that also contains %s",
		statemachine.ErrNoCode, h, version, strings.Join(ex.CodeVersions(), ", "), version)
}

const (
	// firstProgressDelay is how long a startup task runs before it reports its progress. A normal startup reports none.
	firstProgressDelay = 2 * time.Second
	progressInterval   = 10 * time.Second
)

// startupProgress reports a slow startup task to the log and to Config.Status.
type startupProgress struct {
	cfg           *Config
	task          string
	done, total   uint64 // total is 0 if it is unknown
	started, next time.Time
}

func newProgress(cfg *Config, task string, blocks block.Height) *startupProgress {
	now := time.Now()
	return &startupProgress{
		cfg: cfg, task: task, total: uint64(blocks), started: now, next: now.Add(firstProgressDelay),
	}
}

// step counts one item. It returns context.Canceled once Config.Interrupt is closed.
func (p *startupProgress) step() error {
	select {
	case <-p.cfg.Interrupt:
		return context.Canceled
	default:
	}
	p.done++
	now := time.Now()
	if now.Before(p.next) {
		return nil
	}
	p.next = now.Add(progressInterval)
	text := fmt.Sprintf("%s: %d", p.task, p.done)
	if p.total > 0 {
		left := time.Duration(float64(now.Sub(p.started)) / float64(p.done) * float64(p.total-p.done))
		text += fmt.Sprintf(" of %d, about %v left", p.total, left.Round(time.Second))
		if left > time.Minute && p.cfg.Store != nil {
			text += "; " + replayHint(p.cfg.Store)
		}
	}
	p.cfg.Logger.Info().Msg(text)
	if p.cfg.Status != nil {
		p.cfg.Status(text)
	}
	return nil
}
