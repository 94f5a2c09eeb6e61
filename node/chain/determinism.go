package chain

import (
	"bytes"
	"cmp"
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
	usage  []Usage
}

type recordedTx struct {
	hash    block.Hash
	types   string // see Tx.Types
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
		var call string
		before := r.overlay.accesses + r.due.accesses
		if fault == nil {
			recorded.types = tx.Types()
			call = r.callName(tx)
			if fault, err = r.attempt(func() (*TxError, error) { return r.checkAndExecute(tx) }); err != nil {
				return nil, fmt.Errorf("record block %d: %w", b.Header.Height, err)
			}
		}
		r.overlay.changes(recorded.changes)
		if fault != nil {
			recorded.fault = fault.Error()
		} else if call != "" {
			accesses := r.overlay.accesses + r.due.accesses - before
			rec.usage = append(rec.usage, r.usage(call, accesses, recorded.changes)...)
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
		key, value := recordedEvent(i, e)
		to[key] = value
	}
}

// recordedEvent returns the entry of a recording for an event, which has this position in its transaction.
func recordedEvent(i int, e block.Event) (key string, value []byte) {
	return fmt.Sprintf("%s%d", keyEvents, i), fmt.Appendf(nil, "%s %s", e.Type, e.Fields)
}

// NondeterminismError describes the first difference between two executions of a block.
type NondeterminismError struct {
	Height block.Height
	// Tx is the transaction, and Index its position in the block.
	Tx    block.Hash
	Index int
	// Type has the types of its messages.
	Type string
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
		d := &NondeterminismError{Height: r.height, Tx: a.hash, Index: i, Type: a.types}
		if a.fault != b.fault {
			d.First, d.Second = outcomeText(a.fault), outcomeText(b.fault)
			return d
		}
		either := maps.Clone(a.changes)
		maps.Copy(either, b.changes)
		for _, key := range slices.Sorted(maps.Keys(either)) {
			x, inA := a.changes[key]
			y, inB := b.changes[key]
			if inA != inB || !sameValue(x, y) {
				d.Key = describeKey(key)
				d.First = describeValue(x, inA)
				d.Second = describeValue(y, inB)
				return d
			}
		}
	}
	return nil
}

// Differing returns the scheduled messages, and the transactions with messages of a type, that have other results in
// another recording of the same block. Transactions of other types may differ only as a consequence.
func (r *Recording) Differing(other *Recording, typ string) (txs []block.Hash) {
	for i := range min(len(r.txs), len(other.txs)) {
		a, b := &r.txs[i], &other.txs[i]
		if (a.types == RunDue || a.types == typ) &&
			(a.fault != b.fault || !maps.EqualFunc(a.changes, b.changes, sameValue)) {
			txs = append(txs, a.hash)
		}
	}
	return txs
}

// sameValue reports whether two values of an entry are equal. Nil stands for none.
func sameValue(x, y []byte) bool { return (x == nil) == (y == nil) && bytes.Equal(x, y) }

// diagnoseRounds is how often Diagnose executes a block again. A Go map of two entries has its rarer order in every
// eighth round.
const diagnoseRounds = 32

// Diagnose explains why [Executor.Apply] has refused a block that the chain has accepted. The error matches
// [ErrNondeterministic] and names the height. It names the transaction and the key if stored, the result that the block
// once had, shows them, or if further executions differ. stored may be incomplete or zero.
func (e *Executor) Diagnose(parent *State, b *block.Block, stored block.Result) error {
	return fmt.Errorf("block %d cannot be reproduced: %s; %w", b.Header.Height, e.difference(parent, b, stored),
		ErrNondeterministic)
}

func (e *Executor) difference(parent *State, b *block.Block, stored block.Result) string {
	const unknown = "it gives another state"
	now, err := e.Record(parent, b)
	if err != nil || len(now.txs) == 0 {
		return unknown
	}
	if last := len(now.txs) - 1; now.txs[last].fault != "" {
		return fmt.Sprintf("%s is now %s", now.name(last), outcomeText(now.txs[last].fault))
	}
	if text := cmp.Or(now.otherWrite(parent, stored.WriteSet), now.otherEvent(stored.Events)); text != "" {
		return text
	}
	for range diagnoseRounds {
		again, err := e.Record(parent, b)
		if err != nil {
			break
		}
		if d := now.Compare(again); d != nil {
			return fmt.Sprintf("in two executions of %s, %s is %s and %s", now.name(d.Index),
				cmp.Or(d.Key, "its result"), d.First, d.Second)
		}
	}
	if len(now.txs) == 1 {
		return now.name(0) + " gives another state"
	}
	return unknown
}

func (r *Recording) name(i int) string {
	return fmt.Sprintf("transaction %s (index %d)", r.txs[i].hash, i)
}

// otherWrite describes the first entry that a write set leaves with another value, "" if there is none.
func (r *Recording) otherWrite(parent *State, writeSet []byte) string {
	changes, _, err := decodeWriteSet(writeSet)
	if err != nil {
		return ""
	}
	then, writer := map[string][]byte{}, map[string]int{}
	for _, c := range changes {
		then[string(c.Key)] = c.Value
	}
	for i := range r.txs {
		for key := range r.txs[i].changes {
			writer[key] = i
		}
	}
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(writer)), slices.Sorted(maps.Keys(then))) {
		before, _, err := parent.tree.Get([]byte(key))
		if err != nil || strings.HasPrefix(key, keyEvents) {
			continue
		}
		old, wrote := then[key]
		if !wrote {
			old = before
		}
		switch i, writes := writer[key]; {
		case writes && !bytes.Equal(r.txs[i].changes[key], old):
			return fmt.Sprintf("after %s, %s is %s, and on the chain %s", r.name(i), describeKey(key),
				describeValue(r.txs[i].changes[key], true), describeValue(old, wrote))
		case !writes && !bytes.Equal(before, old):
			return fmt.Sprintf("%s is unchanged, and on the chain %s", describeKey(key), describeValue(old, true))
		}
	}
	return ""
}

// otherEvent describes the first of some events that the recording does not have, "" if there is none.
func (r *Recording) otherEvent(events *block.Events) string {
	counts := map[uint32]int{}
	for i := 0; events != nil && i < len(events.List) && int(events.List[i].Tx) < len(r.txs); i++ {
		e := events.List[i]
		key, then := recordedEvent(counts[e.Tx], e)
		if now, emitted := r.txs[e.Tx].changes[key]; !bytes.Equal(now, then) {
			text := "missing"
			if emitted {
				text = describeValue(now, true)
			}
			return fmt.Sprintf("in %s, %s is %s, and on the chain %s", r.name(int(e.Tx)), describeKey(key), text,
				describeValue(then, true))
		}
		counts[e.Tx]++
	}
	return ""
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
	case strings.HasPrefix(key, timePrefix) && key != keyLastTimer:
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
