package blockstore

import (
	"errors"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

var (
	// ErrSuperseded is returned by [Store.SaveState] for a state that is older than the latest checkpoint.
	ErrSuperseded = errors.New("a newer state is already stored")
	// ErrNotFound is returned when the store has no such block, signature, state node or record.
	ErrNotFound = errors.New("not found in the store")
	// ErrPruned is returned for a block below [Store.Base], which was pruned or awaits the backfill. It wraps
	// ErrNotFound.
	ErrPruned = fmt.Errorf("pruned: %w", ErrNotFound)
	// ErrNotFinal is returned when a block is not committed or not signed yet.
	ErrNotFinal = errors.New("not final")
	// ErrInUse is returned when another process, or another Store of this process, has the directory open.
	ErrInUse = errors.New("data directory is in use")
	// ErrFailed is returned for every batch after the first failed write or fsync, and wraps that first error. The
	// store never retries, because a repeated fsync can succeed even though the kernel has dropped the data
	// (raftify/PROTOCOL.md R24).
	ErrFailed = errors.New("store has failed")
	// ErrNoRoom is returned for a write that can wait and may not fit on the disk; see [Store.CheckRoom].
	ErrNoRoom = errors.New("not enough disk space")
	// ErrFormat means that the data directory has a format that this binary does not support.
	ErrFormat = errors.New("unsupported data directory format")
	// ErrOldFormat means that the data directory has an earlier format, from which [Convert] can convert it.
	ErrOldFormat = errors.New("the data directory must be converted")
	// ErrClosed is returned for batches that are enqueued after Close.
	ErrClosed = errors.New("store is closed")
)

// Values of [CorruptionError.Op].
const (
	opReadNode   = "read state node"   // a stored state node is corrupt
	OpReadEvents = "read events"       // a block's events are corrupt or missing
	OpCheckFiles = "check table files" // a table file is corrupt, and stays so even after its data is repaired
)

// CorruptionError is returned when stored data differs from what was written, or is inconsistent. The store leaves the
// corrupt data unchanged.
type CorruptionError struct {
	// Op is the operation that detected the corruption.
	Op string
	// Height is the height of the affected block, or 0 if no particular block is affected.
	Height block.Height
	// Err describes the corruption.
	Err error
}

// Error returns the operation, the height and the description.
func (e *CorruptionError) Error() string {
	// Strip the internal marker that Pebble appends to some of its errors. It means nothing to operators.
	text, _, _ := strings.Cut(fmt.Sprint(e.Err), "\n<corruption detail carrier>")
	return fmt.Sprintf("%s (height %d): corrupt: %s", e.Op, e.Height, text)
}

// Unwrap returns Err.
func (e *CorruptionError) Unwrap() error { return e.Err }

// IsCorruption reports whether err is a [*CorruptionError].
func IsCorruption(err error) bool {
	_, ok := errors.AsType[*CorruptionError](err)
	return ok
}

// IsStateCorruption reports whether err was caused by a corrupt state node, as opposed to a corrupt block.
func IsStateCorruption(err error) bool {
	if _, ok := errors.AsType[*merkle.CorruptionError](err); ok {
		return true
	}
	corruption, ok := errors.AsType[*CorruptionError](err)
	return ok && corruption.Op == opReadNode
}

// IsStateUnusable reports whether err indicates a corrupt or missing state node. Use it only for errors from reading a
// state that has not been pruned, because missing nodes are normal in a pruned state.
func IsStateUnusable(err error) bool {
	return IsStateCorruption(err) || !IsCorruption(err) && errors.Is(err, ErrNotFound)
}

// corrupt returns a CorruptionError with a formatted description.
func corrupt(op string, h block.Height, format string, args ...any) error {
	return &CorruptionError{Op: op, Height: h, Err: fmt.Errorf(format, args...)}
}

// invariant panics if ok is false. Use it for bugs that violate a rule of this package or of raftify/PROTOCOL.md, never
// to validate input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("blockstore: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
