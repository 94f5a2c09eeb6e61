package blockstore

import (
	"errors"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

var (
	// ErrSuperseded is returned by [Store.SaveState] for a state that is older than the newest stored one.
	ErrSuperseded = errors.New("a newer state is stored")
	// ErrNotFound is returned when the store has no such block, signature, state node or record.
	ErrNotFound = errors.New("not in the store")
	// ErrPruned is returned for a block that retention has deleted. It wraps ErrNotFound.
	ErrPruned = fmt.Errorf("pruned: %w", ErrNotFound)
	// ErrNotFinal is returned when a block is not committed or not signed yet.
	ErrNotFinal = errors.New("not final")
	// ErrInUse is returned when another process, or another Store of this process, has the directory open.
	ErrInUse = errors.New("data directory is in use")
	// ErrFailed is returned for every batch after the first failed write or fsync, and wraps that error. The store
	// retries nothing (PROTOCOL.md R24).
	ErrFailed = errors.New("store has failed")
	// ErrClosed is returned for batches that are enqueued after Close.
	ErrClosed = errors.New("store is closed")
)

// Values of [CorruptionError.Op].
const (
	OpReadNode   = "read state node"   // the damage is in a stored state node
	OpCheckFiles = "check table files" // a file stays damaged, even if its content is repaired
)

// CorruptionError is returned when stored data differs from what was written, or contradicts itself. The store has not
// changed the data.
type CorruptionError struct {
	// Op is the operation that found the damage.
	Op string
	// Height is the height of the affected block, 0 if there is none.
	Height block.Height
	// Err describes the damage.
	Err error
}

// Error returns the operation, the height and the description.
func (e *CorruptionError) Error() string {
	// Pebble appends a marker without content to some of its errors. Operators need not see it.
	text, _, _ := strings.Cut(fmt.Sprint(e.Err), "\n<corruption detail carrier>")
	return fmt.Sprintf("%s (height %d): corrupt: %s", e.Op, e.Height, text)
}

// Unwrap returns Err.
func (e *CorruptionError) Unwrap() error { return e.Err }

// IsDamage reports whether err is a [*CorruptionError].
func IsDamage(err error) bool {
	_, ok := errors.AsType[*CorruptionError](err)
	return ok
}

// IsStateDamage reports whether err concerns a damaged state node, not a damaged block.
func IsStateDamage(err error) bool {
	if _, ok := errors.AsType[*merkle.CorruptionError](err); ok {
		return true
	}
	damage, ok := errors.AsType[*CorruptionError](err)
	return ok && damage.Op == OpReadNode
}

// IsStateUnusable reports whether err, from reading a state that is not pruned, means that a node is damaged or
// missing.
func IsStateUnusable(err error) bool {
	return IsStateDamage(err) || !IsDamage(err) && errors.Is(err, ErrNotFound)
}

// corrupt returns a CorruptionError with a formatted description.
func corrupt(op string, h block.Height, format string, args ...any) error {
	return &CorruptionError{Op: op, Height: h, Err: fmt.Errorf(format, args...)}
}

// invariant panics when this program violates a rule of this package or of PROTOCOL.md. It never judges input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("blockstore: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
