package apptest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// This file contains the checks shared by Chain, Cluster and Simulate.

// replayChain replays blocks, starting from state st, and returns an error if any block produces a different result.
// This detects state kept in Go variables, such as a cache, which by now holds later values than the block originally
// saw.
func replayChain(ex *statemachine.Executor, st *statemachine.State, blocks []*block.Block) error {
	for _, b := range blocks {
		next, err := ex.Replay(st, b)
		if err != nil {
			return fmt.Errorf("replay of the whole chain failed: %w; "+
				"check whether the application keeps state in a Go variable, such as a cache",
				ex.Diagnose(st, b, block.Result{}))
		}
		st = next
	}
	return nil
}

// checkState checks that the given application version can use state st. The version must declare all maps in the
// state, decode every entry and every scheduled message, and convert every entry that is still waiting to be migrated.
func checkState(ctx context.Context, ex *statemachine.Executor, st *statemachine.State, version string) error {
	// The test's context is canceled before its cleanup functions run, so ignore cancellation.
	if err := ex.CheckState(context.WithoutCancel(ctx), st, version); err != nil {
		return fmt.Errorf("version %s cannot use the state after block %d: %w", version, st.Height(), err)
	}
	return nil
}

// isSchemaError reports whether a failure reason was caused by [chain.ErrMapChanged]. That error always indicates a
// bug, even in a test that expects a rejection. We match on the message because the executor returns reasons only as
// strings.
func isSchemaError(reason string) bool { return strings.Contains(reason, chain.ErrMapChanged.Error()) }

// checkPostponedTimers returns an error if a scheduled message was postponed because of [chain.ErrMapChanged]. events
// may be nil.
func checkPostponedTimers(events *block.Events) error {
	for i := 0; events != nil && i < len(events.List); i++ {
		if e := events.List[i]; e.Type == chain.EventTimerPostponed && isSchemaError(string(e.Fields)) {
			return fmt.Errorf("a scheduled message was postponed in block %d: %s", events.Height, e.Fields)
		}
	}
	return nil
}

// checkMigration returns an error if a migration is in progress and its most recent step failed.
func checkMigration(st *statemachine.State) error {
	if m := st.Migration(); m != nil && m.Problem != "" {
		return fmt.Errorf("the migration stalled after %d entries: %s", m.Entries, m.Problem)
	}
	return nil
}

// limitWarnings collects the application calls that used more than half of an execution limit. It is safe for
// concurrent use.
type limitWarnings struct {
	mu      sync.Mutex
	highest []statemachine.Usage // peak usage for each combination of call and limit
}

func (w *limitWarnings) add(usage []statemachine.Usage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, u := range usage {
		if 2*u.Used > u.Limit {
			w.record(u)
		}
	}
}

func (w *limitWarnings) record(u statemachine.Usage) {
	for i, known := range w.highest {
		if known.Call == u.Call && known.Unit == u.Unit {
			w.highest[i].Used = max(known.Used, u.Used)
			return
		}
	}
	w.highest = append(w.highest, u)
}

// log writes the collected warnings to the test log.
func (w *limitWarnings) log(tb testing.TB) {
	tb.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, u := range w.highest {
		tb.Logf("warning: %v, and may exceed the limit with more data", u)
	}
}
