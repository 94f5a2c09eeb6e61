package apptest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// This file has the checks that a Chain, a Cluster and a simulation share.

// executeAgain executes blocks once more, from the state before the first one. It returns an error if one has another
// result now. A cache in a variable has its newest value then, and not the one that the block has seen.
func executeAgain(ex *chain.Executor, st *chain.State, blocks []*block.Block) error {
	for _, b := range blocks {
		next, err := ex.Replay(st, b)
		if err != nil {
			return fmt.Errorf("when the whole chain is executed again, %w (does a variable outlive a call, such as "+
				"a cache?)", ex.Diagnose(st, b, block.Result{}))
		}
		st = next
	}
	return nil
}

// checkState returns an error unless a version lists all maps of a state, can read each entry and each waiting
// message, and can convert each entry that has yet to move.
func checkState(ctx context.Context, ex *chain.Executor, st *chain.State, version string) error {
	// The context of a test has ended before its cleanup runs.
	if err := ex.CheckState(context.WithoutCancel(ctx), st, version); err != nil {
		return fmt.Errorf("version %s cannot use the state after block %d: %w", version, st.Height(), err)
	}
	return nil
}

// mapChanged reports whether the reason of a failure is [chain.ErrMapChanged]. That is never what a test wants, even if
// it expects a rejection. Only the text of a reason leaves the executor.
func mapChanged(reason string) bool { return strings.Contains(reason, chain.ErrMapChanged.Error()) }

// checkPostponed returns an error if a scheduled message was postponed for [chain.ErrMapChanged]. events may be nil.
func checkPostponed(events *block.Events) error {
	for i := 0; events != nil && i < len(events.List); i++ {
		if e := events.List[i]; e.Type == chain.EventDuePostponed && mapChanged(string(e.Fields)) {
			return fmt.Errorf("a scheduled message in block %d: %s", events.Height, e.Fields)
		}
	}
	return nil
}

// checkMigration returns an error if the last step of a migration has failed.
func checkMigration(st *chain.State) error {
	if m := st.Migration(); m != nil && m.Problem != "" {
		return fmt.Errorf("the migration has stalled after %d entries: %s", m.Entries, m.Problem)
	}
	return nil
}

// limitWarnings collects the calls that have used more than half of a limit. It is safe for concurrent use.
type limitWarnings struct {
	mu      sync.Mutex
	highest []chain.Usage // one for each call and limit
}

func (w *limitWarnings) add(usage []chain.Usage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, u := range usage {
		if 2*u.Used > u.Limit {
			w.keep(u)
		}
	}
}

func (w *limitWarnings) keep(u chain.Usage) {
	for i, known := range w.highest {
		if known.Call == u.Call && known.What == u.What {
			w.highest[i].Used = max(known.Used, u.Used)
			return
		}
	}
	w.highest = append(w.highest, u)
}

// log writes the warnings to the log of a test.
func (w *limitWarnings) log(tb testing.TB) {
	tb.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, u := range w.highest {
		tb.Logf("warning: %v: with more data it will fail", u)
	}
}
