package execution

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// pruneHold is a reason to keep the blocks from a height onward, regardless of their age.
type pruneHold struct {
	reason api.PruningHold
	from   block.Height
}

// lowestHold returns the hold that keeps the most blocks. holds must not be empty.
func lowestHold(holds []pruneHold) pruneHold {
	return slices.MinFunc(holds, func(a, b pruneHold) int { return cmp.Compare(a.from, b.from) })
}

// activeHolds returns the holds of the checkpoints, the indexer, the backup and any running exports.
func (c *checkpointer) activeHolds() []pruneHold {
	// A checkpoint below the base cannot be replayed anyway.
	holds := []pruneHold{{api.HoldCheckpoint, max(*c.replayFrom, c.cfg.Store.Base())}}
	if indexed, found := c.final.KeptAbove(); found {
		holds = append(holds, pruneHold{api.HoldIndex, indexed})
	}
	if c.cfg.Backups != nil {
		if unsaved, found := c.cfg.Backups.RetentionHeight(); found {
			holds = append(holds, pruneHold{api.HoldBackup, unsaved})
		}
	}
	if c.final.exports.Load() > 0 {
		holds = append(holds, pruneHold{api.HoldExport, 0})
	}
	return holds
}

// PruningHold returns what kept the latest pruning pass well behind the retention period, or "" if nothing did. It
// performs no I/O.
func (f *FinalChain) PruningHold() api.PruningHold {
	hold, _ := f.pruningHold.Load().(api.PruningHold)
	return hold
}

// pruningSlack returns how far pruning may fall behind the retention period before the node reports the reason.
func pruningSlack(period time.Duration) time.Duration { return max(period/10, time.Minute) }

// findPruningHold returns the result for [FinalChain.PruningHold]. retainFrom is the result of [FinalChain.RetainFrom].
// It only informs the operator, so it may trust the wall clock, and it leaves read errors for pruning to report.
func (c *checkpointer) findPruningHold(retainFrom block.Height) api.PruningHold {
	period, clock := c.final.retention, c.final.clock
	slack, tipMs, wallMs := pruningSlack(period), c.final.State().TimeMs(), clock.machine.Now().Real/1e6
	holds := slices.DeleteFunc(c.activeHolds(), func(h pruneHold) bool {
		// The checkpoints of a quiet chain can span any length of time, but a few blocks are not worth reporting.
		few := h.reason == api.HoldCheckpoint && h.from+c.cfg.State.ShortInterval() > retainFrom
		return few || h.from >= retainFrom
	})
	clockBehind := time.UnixMilli(tipMs).Sub(clock.now()) > slack
	if clockBehind {
		holds = append(holds, pruneHold{api.HoldClock, retainFrom})
	}
	if len(holds) == 0 {
		return ""
	}
	// No block becomes overdue while the chain is idle, or because the chain's time has jumped ahead.
	overdueBelow, err := c.cfg.Store.RetainFrom(min(tipMs, wallMs) - (period + slack).Milliseconds())
	if hold := lowestHold(holds); err == nil && max(hold.from, c.oldestHeight()) < overdueBelow {
		return hold.reason
	}
	// The age of a block that is stamped in the future is unknown, so report the clock once pruning has reached it.
	if clockBehind {
		next, err := c.final.BlockAt(max(retainFrom+1, c.cfg.Store.Base()))
		if err == nil && next.Header.TimeMs > wallMs+slack.Milliseconds() {
			return api.HoldClock
		}
	}
	return ""
}

// oldestHeight returns the height of the oldest block that can be pruned, which may be in a detached range.
func (c *checkpointer) oldestHeight() block.Height {
	stored := c.cfg.Store.Inventory()
	if len(stored.Detached) > 0 {
		return stored.Detached[0].From
	}
	return max(stored.Base, 1)
}
