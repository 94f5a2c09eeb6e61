package chain

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// StepPause is the minimum block time between two steps of a [MovedMap] migration.
const StepPause = 10 * time.Millisecond

// MovedMap declares a [Map] that replaces a Map of the previous App version, with different keys, values or indexes.
// It needs a new name. List it in the new version's [Uses], and the entries are migrated in the background while the
// chain keeps running, however many there are.
//
// convert maps an old entry to its new key and value. oldKey is the inverse for keys: it returns the old key that
// corresponds to a new key, or false if there can be none. Both must be pure functions. Pass nil for oldKey if the
// keys do not change.
//
// The new version writes only to the new Map. From the moment of the upgrade, Get, Set and Delete behave as if all
// entries had already moved. So do Range and Page, for any order that the old Map also provides:
//
//   - key order, if oldKey is nil;
//   - the order of an index that keeps its name and key type. Such an index must compute the same index key for the
//     old and the new form of an entry.
//
// For any other order, Range and Page have to sort the unmigrated entries, and return [ErrMoving] while more than 2000
// remain. If the map keys change, a retained index also returns ErrMoving when more than 2000 unmigrated entries share
// one index key. To avoid rejecting transactions, add an index in one version, and use it only in the next. An App
// that must iterate during the migration can read both maps separately: the new Map with [Span.Moved], and the old Map
// for the remaining entries.
//
// If oldKey is nil and V is the same Go type as OldV, clients can still read the entries under the old Map's name, for
// as long as the running version declares the MovedMap. They receive the converted values, so declare a new value type
// if convert changes what a field means. Proofs always require the new name.
//
// The migration is named after the new Map. It starts when the chain upgrades to the first version that lists the Map,
// and never runs on a chain that started with such a version. Each step is a scheduled message that moves up to 250
// entries, and client transactions run between the steps. The last step emits [EventMigrated]. If a rollback puts the
// old Map back in use, the next upgrade to a version that lists the MovedMap runs the migration again.
//
// Migrations run one at a time, in the order given to Uses. If an entry cannot be converted, its step has no effect
// and is postponed (see [EventTimerPostponed]). The chain keeps running, and a later version can fix the conversion.
// The chain refuses to upgrade to a version that omits an unfinished migration (internals/execution.md W5).
func MovedMap[OldK, OldV, K, V any](
	name string, old *Map[OldK, OldV], convert func(key OldK, value OldV) (K, V), oldKey func(key K) (OldK, bool),
	indexes ...MapIndex[K, V],
) *Map[K, V] {
	if name == old.name {
		mustDeclare(name, errors.New("a MovedMap needs a different name from the old Map"))
	}
	m := NewMap(name, indexes...)
	if oldKey == nil {
		// The type assertion succeeds if and only if K and OldK are the same type.
		oldKey, m.sameKeys = any(func(key K) (K, bool) { return key, true }).(func(K) (OldK, bool))
		if !m.sameKeys {
			mustDeclare(name, errors.New("a MovedMap that changes the key type requires an oldKey function"))
		}
	}
	m.old = &mapMigration[OldK, OldV, K, V]{from: old, to: m, convert: convert, oldKey: oldKey}
	return m
}

// migrationSource gives a MovedMap access to its unmigrated entries, converted to the new key and value types. It is
// the interface of a move without the old type parameters.
type migrationSource[K, V any] interface {
	get(r Reader, key K) (V, bool, error)
	remove(ctx *Context, key K) error
	// nextBatch returns the next unmigrated entries within b, according to the new Map's order o. The result is
	// unsorted and may include entries outside b. It advances b past the returned entries. last is true if no entries
	// remain.
	nextBatch(r Reader, o *order[K, V], b *bounds) (entries []Entry[K, V], last bool, err error)
	// convertAll converts about size bytes of entries from each end of the old Map, checks that the new Map could
	// store them, and passes them to fn. It includes the entries that have yet to move into the old Map.
	convertAll(r Reader, size int, fn func(Entry[K, V]) error) error
	// The next three methods serve rehearsals. See their implementations.
	resolve(r Reader, stored, text []byte) (Entry[K, V], bool, error)
	forEachConversion(r Reader, fn func(before, after appdef.MapEntry)) error
	isOrderUnavailable(r Reader, o *order[K, V]) (bool, error)
	source() appdef.AnyMap[Reader, *Context]
	migration() *appdef.Migration[*Context]
}

type mapMigration[OldK, OldV, K, V any] struct {
	from    *Map[OldK, OldV]
	to      *Map[K, V]
	convert func(key OldK, value OldV) (K, V)
	oldKey  func(key K) (OldK, bool)
}

// convertEntry converts an old entry, and returns it as it would be read back from the new Map. It checks that oldKey
// inverts the key conversion, which guarantees that no two entries get the same new key.
func (m *mapMigration[OldK, OldV, K, V]) convertEntry(key OldK, value OldV) (e Entry[K, V], err error) {
	newKey, newValue := m.convert(key, value)
	if back, ok := m.oldKey(newKey); !ok || !m.from.sameKey(back, key) {
		return e, fmt.Errorf("map %s: convert returns the new key %v for the old key %v, "+
			"but oldKey does not map the new key back to the old key", m.to.name, newKey,
			key)
	}
	e.Key = newKey
	e.Value, err = m.to.roundTrip(newKey, newValue, nil)
	return e, err
}

func (m *Map[K, V]) sameKey(a, b K) bool {
	return bytes.Equal(m.key.encode(nil, a), m.key.encode(nil, b))
}

func (m *mapMigration[OldK, OldV, K, V]) get(r Reader, key K) (value V, found bool, err error) {
	oldKey, ok := m.oldKey(key)
	if !ok {
		return value, false, nil
	}
	oldValue, found, err := m.from.Get(r, oldKey)
	if !found {
		return value, false, err
	}
	e, err := m.convertEntry(oldKey, oldValue)
	// several new keys may map to this old key, if the new key type adds a field
	if err != nil || !m.to.sameKey(e.Key, key) {
		return value, false, err
	}
	return e.Value, true, nil
}

func (m *mapMigration[OldK, OldV, K, V]) remove(ctx *Context, key K) error {
	if _, found, err := m.get(ctx, key); !found {
		return err
	}
	oldKey, _ := m.oldKey(key)
	return m.from.Delete(ctx, oldKey)
}

// equivalentOrder returns the old Map's equivalent of the new Map's order o, or nil if the old Map has no equivalent.
func (m *mapMigration[OldK, OldV, K, V]) equivalentOrder(o *order[K, V]) *order[OldK, OldV] {
	if o.index == nil {
		if m.to.sameKeys {
			return m.from.order()
		}
		return nil
	}
	for _, index := range m.from.indexes {
		if old := index.ordering(); old.name == o.name && old.key.String() == o.key.String() {
			return old
		}
	}
	return nil
}

func (m *mapMigration[OldK, OldV, K, V]) nextBatch(r Reader, o *order[K, V], b *bounds) ([]Entry[K, V], bool, error) {
	old := m.equivalentOrder(o)
	if old == nil {
		entries, err := m.unmigratedEntries(r)
		return entries, true, err
	}
	// If the map keys change, entries that share an index key sort differently in the new Map. They must then be
	// returned as one batch, so that the caller can sort them.
	group := func(position []byte) []byte {
		if m.to.sameKeys {
			return position
		}
		return o.withoutMapKey(position)
	}
	to := b.to
	if g := group(to); len(g) < len(to) {
		to = codec.PrefixEnd(g)
	}
	toOld := func(position []byte) []byte { return slices.Concat([]byte(m.from.name), position[len(m.to.name):]) }
	var entries []Entry[K, V]
	var first []byte
	last := true
	err := old.visit(r, bounds{from: toOld(group(b.from)), to: toOld(to), reverse: b.reverse},
		func(position []byte, e Entry[OldK, OldV]) (bool, error) {
			own := group(slices.Concat([]byte(m.to.name), position[len(m.from.name):]))
			if last = first == nil || bytes.Equal(own, first); !last {
				return false, nil
			}
			if len(entries) == appdef.MaxUnmoved {
				return false, fmt.Errorf("%s: %w", m.to.name, ErrMoving)
			}
			first = own
			converted, err := m.convertEntry(e.Key, e.Value)
			if err != nil {
				return false, err
			}
			entries = append(entries, converted)
			return true, m.checkIndexes(e, converted)
		})
	if b.reverse {
		b.to = first
	} else {
		b.from = codec.PrefixEnd(first)
	}
	return entries, last, err
}

// checkIndexes returns an error if an index shared by both Maps computes different index keys for the old and the new
// form of an entry.
func (m *mapMigration[OldK, OldV, K, V]) checkIndexes(before Entry[OldK, OldV], after Entry[K, V]) error {
	for _, index := range m.to.indexes {
		o := index.ordering()
		old := m.equivalentOrder(o)
		if old != nil && !bytes.Equal(old.indexKey(before), o.indexKey(after)) {
			return fmt.Errorf("map %s: the migration changes the key of entry %v in index %s: "+
				"give the index a new name",
				m.to.name, after.Key, o.name)
		}
	}
	return nil
}

// indexKey returns the encoded key of an entry in an index.
func (o *order[K, V]) indexKey(e Entry[K, V]) []byte {
	return o.withoutMapKey(o.position(e))[len(o.prefix):]
}

// withoutMapKey strips the trailing map key from a raw index key, leaving the prefix and the index key.
func (o *order[K, V]) withoutMapKey(position []byte) []byte {
	rest, ok := bytes.CutPrefix(position, o.prefix)
	for i := 0; ok && i < len(o.key); i++ {
		_, rest, ok = o.key[i].cut(rest)
	}
	if !ok { // a range bound that contains only part of the index key
		return position
	}
	return position[:len(position)-len(rest)]
}

func (m *mapMigration[OldK, OldV, K, V]) unmigratedEntries(r Reader) (entries []Entry[K, V], err error) {
	left := 0
	if err := r.Range(m.from.prefix, codec.PrefixEnd(m.from.prefix), func(_, _ []byte) bool {
		left++
		return left <= appdef.MaxUnmoved
	}); err != nil {
		return nil, err
	}
	if left > appdef.MaxUnmoved {
		return nil, fmt.Errorf("%s: %w", m.to.name, ErrMoving)
	}
	err = m.from.Range(r, All(), func(key OldK, value OldV) (bool, error) {
		e, err := m.convertEntry(key, value)
		entries = append(entries, e)
		return true, err
	})
	return entries, err
}

func (m *mapMigration[OldK, OldV, K, V]) source() appdef.AnyMap[Reader, *Context] {
	return m.from.declaration()
}

func (m *mapMigration[OldK, OldV, K, V]) migration() *appdef.Migration[*Context] {
	return &appdef.Migration[*Context]{Name: m.to.name, Prefix: m.from.prefix, Change: m.moveEntry}
}

func (m *mapMigration[OldK, OldV, K, V]) moveEntry(ctx *Context, stored, text []byte) error {
	old, err := m.from.order().decodeEntry(ctx, stored, text)
	if err != nil {
		return err
	}
	e, err := m.convertEntry(old.Key, old.Value)
	if err != nil {
		return err
	}
	if err := m.checkIndexes(old, e); err != nil {
		return err
	}
	converted, err := m.to.encodeValue(&e.Value)
	if err != nil {
		return err
	}
	return recordSchemaError(ctx, m.to.replace(ctx, e.Key, converted, func() error {
		// The entry is known to exist. It is read again because a step ends by its count of accesses, which is frozen.
		if _, found, err := m.from.Get(ctx, old.Key); !found {
			return err
		}
		return m.from.Delete(ctx, old.Key)
	}))
}

func (m *mapMigration[OldK, OldV, K, V]) convertAll(r Reader, size int, fn func(Entry[K, V]) error) error {
	return m.convertEach(r, size, func(_ Entry[OldK, OldV], e Entry[K, V]) error { return fn(e) })
}

// convertEach is like convertAll, but passes both forms of each entry to fn.
func (m *mapMigration[OldK, OldV, K, V]) convertEach(
	r Reader, size int, fn func(Entry[OldK, OldV], Entry[K, V]) error,
) error {
	convert := func(old Entry[OldK, OldV]) error {
		e, err := m.tryMove(old)
		if err != nil {
			return fmt.Errorf("migration %s cannot convert the entry %v of %s: %w", m.to.name, old.Key, m.from.name,
				err)
		}
		return fn(old, e)
	}
	if m.from.old != nil {
		if err := m.from.old.convertAll(r, size, convert); err != nil {
			return err
		}
	}
	return appdef.CheckSample(r.Range, r.RangeReverse, m.from.prefix, size, func(stored, text []byte) error {
		old, err := m.from.order().decodeEntry(r, stored, text)
		if err != nil {
			return err
		}
		return convert(old)
	})
}

// tryMove returns the entry that moveEntry would store, or the error that it would return, without writing anything.
func (m *mapMigration[OldK, OldV, K, V]) tryMove(old Entry[OldK, OldV]) (Entry[K, V], error) {
	e, err := m.convertEntry(old.Key, old.Value)
	if err != nil {
		return e, err
	}
	if err := m.checkIndexes(old, e); err != nil {
		return e, err
	}
	text, err := m.to.encodeValue(&e.Value)
	if err != nil {
		return e, err
	}
	stored := m.to.key.encode(m.to.prefix, e.Key)
	indexKeys, err := m.to.indexKeys(stored, text)
	if err != nil {
		return e, err
	}
	return e, m.to.checkSize(stored, text, indexKeys)
}

// unmigratedEntry identifies an entry that is still in the old Map, and its position in the new Map's order.
type unmigratedEntry[K any] struct {
	position []byte
	key      K
}

// sortedEntries returns the entries that lie within b, in iteration order.
func (o *order[K, V]) sortedEntries(entries []Entry[K, V], b bounds) (list []unmigratedEntry[K]) {
	for _, e := range entries {
		if position := o.position(e); b.contains(position) {
			list = append(list, unmigratedEntry[K]{position, e.Key})
		}
	}
	slices.SortFunc(list, func(x, y unmigratedEntry[K]) int { return bytes.Compare(x.position, y.position) })
	if b.reverse {
		slices.Reverse(list)
	}
	return list
}

// visitMerged iterates over a MovedMap, merging its migrated and unmigrated entries into a single order. fn may modify
// any entry, so each entry is read only after fn has returned for the previous entry.
func (o *order[K, V]) visitMerged(r Reader, b bounds, fn visitor[K, V]) error {
	if ctx, ok := r.(*Context); ok && ctx.env.RefusesOrder(appdef.MapOrder{Map: o.m.name, Index: o.name}) {
		return fmt.Errorf("%s: %w", o.m.name, ErrMoving)
	}
	var waiting []unmigratedEntry[K]
	for rest, last := b, false; len(waiting) > 0 || !last; {
		if len(waiting) == 0 {
			entries, isLast, err := o.m.old.nextBatch(r, o, &rest)
			if err != nil {
				return err
			}
			waiting = o.sortedEntries(entries, b)
			last = isLast
			continue
		}
		position, e, err := o.firstStoredEntry(r, b)
		if err != nil {
			return err
		}
		if next := waiting[0]; position == nil || b.before(next.position, position) {
			waiting = waiting[1:]
			value, found, err := o.m.old.get(r, next.key)
			if err != nil {
				return err
			}
			if !found {
				continue
			}
			position = next.position
			e = Entry[K, V]{next.key, value}
		}
		b.skipPast(position)
		if more, err := fn(position, e); !more || err != nil {
			return err
		}
	}
	return o.visitStored(r, b, fn)
}

// firstStoredEntry returns the first entry that visitStored would visit. position is nil if there is none.
func (o *order[K, V]) firstStoredEntry(r Reader, b bounds) (position []byte, e Entry[K, V], err error) {
	err = o.visitStored(r, b, func(p []byte, first Entry[K, V]) (bool, error) {
		position = p
		e = first
		return false, nil
	})
	return position, e, err
}
