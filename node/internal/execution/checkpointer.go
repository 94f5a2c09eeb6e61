package execution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// checkpointer writes the state to the store from time to time, concurrently with all other work, and then removes what
// retention does not keep. The chain is the log: a restart applies the results of the blocks after the newest
// checkpoint.
type checkpointer struct {
	cfg     *Config
	final   *FinalChain
	todo    chan *chain.State
	skipped int64 // bytes of new state since the last state in todo; of the finalizer's goroutine
}

func newCheckpointer(cfg *Config, final *FinalChain) *checkpointer {
	return &checkpointer{cfg: cfg, final: final, todo: make(chan *chain.State, maxCheckpointQueue)}
}

// maxCheckpointQueue is the most states that wait for being written. Only those of upgrades wait for others.
const maxCheckpointQueue = 4

// requestedEvery is the shortest time between two checkpoints that other nodes have requested.
const requestedEvery = 2 * time.Second

// pruneEvery is how often a node without new states prunes. A backup or a low disk releases blocks at any time, and a
// full disk gets no new states.
const pruneEvery = 10 * time.Second

// offer takes the state after each final block. While other states are being written it skips this one, whose new parts
// are written with a later state. When too much new state is only in memory, offer waits. The states around a switch to
// another version are not skipped: observers wait for them (PROTOCOL U4). Without the one after the last old block the
// chain might stall for ever, so offer waits with it, too, and with the state after a rotation. Finalizer.
func (c *checkpointer) offer(ctx context.Context, st *chain.State) {
	m := st.Map()
	if !m.Frozen() {
		return
	}
	most := cmp.Or(c.cfg.Backpressure.UnwrittenBytes, 4*int64(c.cfg.State.CheckpointBytes))
	if c.skipped += m.NewBytes(); c.skipped > most || st.SwitchFrom() != "" || afterRotation(st) {
		select {
		case c.todo <- st:
			c.skipped = 0
		case <-ctx.Done():
		}
		return
	}
	if len(c.todo) > 0 && st.Proposal() == nil && st.Height() > st.LastSwitch()+1 {
		return
	}
	select {
	case c.todo <- st:
		c.skipped = 0
	default:
	}
}

// afterRotation reports whether the block of a state has replaced the processor key. New nodes install no earlier state
// (PROTOCOL K3), so this one must be stored.
func afterRotation(st *chain.State) bool {
	return st.Height() > 0 && st.Signers().Newest().From == st.Height()
}

func (c *checkpointer) run(ctx context.Context) {
	if err := c.prune(ctx); err != nil {
		c.cfg.Owner.Fail(err)
		return
	}
	var requested time.Time
	idle := time.NewTicker(pruneEvery)
	defer idle.Stop()
	for {
		var st *chain.State
		select {
		case st = <-c.todo:
		case <-c.final.stateWanted:
			// An older state that waits comes first: it may be that of an upgrade.
			if st = c.final.State(); len(c.todo) > 0 || time.Since(requested) < requestedEvery {
				continue // the other node asks again
			}
			requested = time.Now()
		case <-idle.C:
			if err := c.prune(ctx); err != nil {
				c.cfg.Owner.Fail(err)
				return
			}
			continue
		case <-ctx.Done():
			return
		}
		if err := c.write(ctx, st); blockstore.IsStateUnusable(err) {
			c.cfg.Repairer.StateDamaged(err)
			return
		} else if err != nil && ctx.Err() == nil {
			c.cfg.Owner.Fail(err)
			return
		}
	}
}

func (c *checkpointer) write(ctx context.Context, st *chain.State) error {
	if last, _ := c.cfg.Store.Checkpoint(); st.Height() <= last.Height {
		return nil
	}
	cp, err := c.cfg.Store.SaveState(ctx, st.Map(), st.Height(), st.BlockHash())
	if errors.Is(err, blockstore.ErrSuperseded) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("write state: %w", err)
	}
	c.cfg.Logger.Debug().Uint64("height", uint64(cp.Height)).Uint64("seq", cp.Seq).Msg("checkpoint written")
	return c.prune(ctx)
}

// prune removes step by step what retention does not keep. It stops early when a state is to be written, and continues
// after that.
func (c *checkpointer) prune(ctx context.Context) error {
	keep, store := c.cfg.Retention, c.cfg.Store
	final := c.final.Height()
	mayGoOn := func() bool { return ctx.Err() == nil && len(c.todo) == 0 }
	// The states in memory read their nodes from the store.
	readable := heightBelow(final, keepStates)
	for more := !c.cfg.State.Archive; more && mayGoOn() && c.final.holds.Load() == 0; {
		var err error
		if more, err = store.PruneState(c.cfg.State.Keep, readable); blockstore.IsDamage(err) {
			c.cfg.Repairer.StateDamaged(err)
			return nil
		} else if err != nil {
			return err
		}
	}
	for more := keep.Blocks > 0; more && mayGoOn() && c.final.exports.Load() == 0; {
		var err error
		if more, err = c.pruneBlocks(); c.cfg.Repairer.Report(err) {
			return nil // the next checkpoint continues
		} else if err != nil {
			return err
		}
	}
	return nil
}

// pruneBlocks takes one step. The age of receipts is measured by the chain's time, not by this machine's clock, which
// may be wrong.
func (c *checkpointer) pruneBlocks() (more bool, err error) {
	keep := c.cfg.Retention
	st := c.final.State()
	var receipts block.Height
	if keep.Receipts > 0 {
		if receipts, err = c.cfg.Store.ReceiptsSince(st.TimeMs() - keep.Receipts.Std().Milliseconds()); err != nil {
			return false, err
		}
	}
	lowest := keep.LowestBlock(st.Height())
	if needed := c.final.needed.Load(); needed != nil {
		lowest = min(lowest, *needed)
	}
	if c.cfg.Backups != nil {
		if unsaved, found := c.cfg.Backups.Awaited(); found {
			lowest = min(lowest, unsaved)
		}
	}
	return c.cfg.Store.PruneBlocks(lowest, receipts)
}
