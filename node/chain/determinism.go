package chain

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Recording holds what each transaction of a block changed in one execution. Two recordings of one block differ if the
// App is not deterministic: if it depends on a clock, on random numbers, on the order of a Go map or on anything else
// outside the state.
type Recording struct {
	height block.Height
	txs    []recordedTx
}

type recordedTx struct {
	hash    block.Hash
	due     bool
	fault   string // why the transaction was refused, "" if it was not
	changes map[string][]byte
}

// Record executes a block as [Executor.Replay] does, and records the changes. It does not compare the state root, and
// ends with the first transaction that is refused.
func (e *Executor) Record(parent *State, b *block.Block) (*Recording, error) {
	r, err := e.start(parent, b.Header.TimeMs)
	if err != nil {
		return nil, fmt.Errorf("record block %d: %w", b.Header.Height, err)
	}
	r.loads.block = b
	rec := &Recording{height: b.Header.Height}
	for _, raw := range b.Txs {
		tx, fault := e.decode(raw)
		recorded := recordedTx{hash: raw.Hash(), changes: map[string][]byte{}}
		if fault == nil {
			recorded.due = tx.runsDue()
			if fault, err = r.attempt(func() (*TxError, error) { return r.checkAndExecute(tx) }); err != nil {
				return nil, fmt.Errorf("record block %d: %w", b.Header.Height, err)
			}
		}
		r.overlay.changes(recorded.changes)
		if fault != nil {
			recorded.fault = fault.Error()
		}
		rec.txs = append(rec.txs, recorded)
		if recorded.fault != "" {
			break
		}
	}
	return rec, nil
}

// changes adds the entries and the events of the current transaction to a map.
func (o *overlay) changes(to map[string][]byte) {
	for i := range o.undo {
		if c := o.undo[i].account; c != nil {
			to[string(AccountKey(c.key))] = c.account.encode()
		} else {
			to[o.undo[i].entry.key] = o.undo[i].entry.value
		}
	}
	for i, e := range o.events[o.eventsBefore:] {
		to[fmt.Sprintf("%s%d", keyEvents, i)] = fmt.Appendf(nil, "%s %s", e.Type, e.Fields)
	}
}

// NondeterminismError describes the first difference between two executions of a block.
type NondeterminismError struct {
	Height block.Height
	// Tx is the transaction, and Index its position in the block.
	Tx    block.Hash
	Index int
	// Key names the entry of the state, or the event. It is empty if only one execution refused the transaction.
	Key string
	// First and Second are the two values.
	First, Second string
}

// Error names the transaction, the key and both values.
func (e *NondeterminismError) Error() string {
	what := "its result"
	if e.Key != "" {
		what = e.Key
	}
	return fmt.Sprintf(
		"the application is not deterministic: in two executions of transaction %s (block %d, "+
			"index %d) %s is %s and %s",
		e.Tx, e.Height, e.Index, what, e.First, e.Second)
}

// Compare returns the first difference from another recording of the same block, nil if there is none.
func (r *Recording) Compare(other *Recording) *NondeterminismError {
	for i := range min(len(r.txs), len(other.txs)) {
		a, b := &r.txs[i], &other.txs[i]
		d := &NondeterminismError{Height: r.height, Tx: a.hash, Index: i}
		if a.fault != b.fault {
			d.First, d.Second = outcomeText(a.fault), outcomeText(b.fault)
			return d
		}
		either := maps.Clone(a.changes)
		maps.Copy(either, b.changes)
		for _, key := range slices.Sorted(maps.Keys(either)) {
			x, inA := a.changes[key]
			y, inB := b.changes[key]
			if inA != inB || (x == nil) != (y == nil) || !bytes.Equal(x, y) {
				d.Key = describeKey(key)
				d.First = describeValue(x, inA)
				d.Second = describeValue(y, inB)
				return d
			}
		}
	}
	return nil
}

// DifferingScheduled returns all transactions of scheduled messages that have other changes in another recording of the
// same block.
func (r *Recording) DifferingScheduled(other *Recording) (txs []block.Hash) {
	for i := range min(len(r.txs), len(other.txs)) {
		if a := &r.txs[i]; a.due && !maps.EqualFunc(a.changes, other.txs[i].changes, bytes.Equal) {
			txs = append(txs, a.hash)
		}
	}
	return txs
}

func outcomeText(fault string) string {
	if fault == "" {
		return "accepted"
	}
	return fmt.Sprintf("refused (%s)", fault)
}

// describeKey names an entry of the state for a developer.
func describeKey(key string) string {
	switch {
	case strings.HasPrefix(key, accountPrefix) && len(key) == len(accountPrefix)+len(PublicKey{}):
		return "the account " + PublicKey([]byte(key[len(accountPrefix):])).String()
	case strings.HasPrefix(key, supplyPrefix):
		return "the supply of " + key[len(supplyPrefix):]
	case strings.HasPrefix(key, keyEvents):
		return "event " + key[len(keyEvents):]
	case strings.HasPrefix(key, keyScheduledPrefix), strings.HasPrefix(key, keyQueuePrefix):
		return fmt.Sprintf("the scheduled message with the timer %d", timerOfKey(key))
	case strings.HasPrefix(key, appPrefix):
		_, own, _ := strings.Cut(key, "\x00")
		return fmt.Sprintf("the key %q", own)
	}
	return fmt.Sprintf("the entry %q", key)
}

func describeValue(v []byte, changed bool) string {
	const longest = 100
	switch {
	case !changed:
		return "unchanged"
	case v == nil:
		return "deleted"
	case len(v) > longest:
		return fmt.Sprintf("%q…", v[:longest])
	}
	return fmt.Sprintf("%q", v)
}
