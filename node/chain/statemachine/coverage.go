package statemachine

import (
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Coverage describes which parts of an App the messages in a block have reached. It ignores changes that were rolled
// back, and migrations, which change the state without running a message handler.
type Coverage struct {
	// Maps lists the maps in which a transaction left an entry with a different value.
	Maps []string
	// Scheduled lists the types of the scheduled messages that ran successfully.
	Scheduled []string
}

// Coverage returns what the recorded transactions have reached.
func (r *Recording) Coverage() Coverage { return r.coverage }

// Coverable returns what the messages of a code version can reach: the maps that it has not replaced, and the message
// types that it registers with [chain.OnTime].
func (e *Executor) Coverable(version string) (maps, scheduled []string) {
	code := e.codeFor(version)
	if code == nil {
		return nil, nil
	}
	for _, m := range code.maps {
		if !m.replaced {
			maps = append(maps, m.Name)
		}
	}
	return maps, slices.Clone(code.OnTime)
}

// scheduledToRun returns the scheduled message that tx is about to run. It returns nil if tx is not a RunTimer
// transaction, or if it only records a failure or a postponement.
func (ex *execution) scheduledToRun(tx *Tx) *scheduledMessage {
	m, ok := tx.messages[0].builtin.(*timerMessage)
	if !ok || m.Failed != "" || m.Postponed != "" {
		return nil
	}
	w, _ := ex.overlay.getScheduled(m.Timer) // a storage error is recorded in the overlay, and aborts the execution
	return w
}

// add records the transaction that ex has just executed successfully. due is the scheduled message that it ran, or nil.
func (c *Coverage) add(ex *execution, tx *Tx, due *scheduledMessage) {
	if tx.Upgrade() != nil || due != nil && due.isMigrationStep() {
		return
	}
	if due != nil {
		c.Scheduled = appendIfMissing(c.Scheduled, due.messageType())
	}
	appPrefix := string(appdef.AppKey(ex.code.app.Name, nil))
	seen := map[*entryCell]bool{}
	for _, saved := range ex.overlay.undo {
		// Try can save a cell several times, and only the first record contains its value before the transaction.
		if saved.entry == nil || seen[saved.entry] {
			continue
		}
		key, own := strings.CutPrefix(saved.entry.key, appPrefix)
		if !own || strings.HasPrefix(key, appdef.SchemaPrefix) {
			continue
		}
		seen[saved.entry] = true
		if sameValue(saved.oldEntry.value, saved.entry.value) {
			continue
		}
		for _, m := range ex.code.maps {
			if !m.replaced && ownsKey(m.MapInfo, key) {
				c.Maps = appendIfMissing(c.Maps, m.Name)
			}
		}
	}
}

// ownsKey reports whether a raw key is the key of one of the map's entries. An entry that has yet to move belongs to
// the [chain.MovedMap], because handlers change it only through that map.
func ownsKey(m appdef.MapInfo[chain.Reader, *chain.Context], key string) bool {
	return strings.HasPrefix(key, string(appdef.ValuePrefix(m.Name))) || m.Old != nil && ownsKey(m.Old.Describe(), key)
}

func appendIfMissing(names []string, name string) []string {
	if slices.Contains(names, name) {
		return names
	}
	return append(names, name)
}
