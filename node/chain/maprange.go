package chain

import (
	"encoding/base64"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/baton-ha/baton/node/chain/codec"
)

// MaxPage is the maximum number of entries in a [Page].
const MaxPage = 1000

// Entry is a key of a [Map] and its value.
type Entry[K, V any] struct {
	Key   K `json:"key"`
	Value V `json:"value"`
}

// Page is one page of a paginated result, suitable as the response to a query.
type Page[K, V any] struct {
	// Entries holds the entries on this page. It is never nil.
	Entries []Entry[K, V] `json:"entries" null:"never"`
	// Next is the cursor for the next page, or "" on the last page. It is URL-safe.
	Next string `json:"next,omitempty"`
}

// Range calls fn for each entry in the span, until fn returns false or an error. fn may modify the Map: changes to
// entries that the iteration has not reached yet are visible when it gets there. Range returns the error from fn,
// [ErrBadSpan] or [ErrMoving].
func (m *Map[K, V]) Range(r Reader, s Span, fn func(key K, value V) (more bool, err error)) error {
	return m.order().each(r, s, fn)
}

// Page returns up to limit entries of the span. A limit outside the range 1 to [MaxPage] is treated as MaxPage. Pass
// an empty cursor for the first page, and [Page.Next] for each following page. An entry whose position does not change
// appears on exactly one page, even if the Map is modified between calls. Page can return [ErrBadSpan] or [ErrMoving].
func (m *Map[K, V]) Page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	return m.order().page(r, s, cursor, limit)
}

func (m *Map[K, V]) order() *order[K, V] { return &order[K, V]{m: m, prefix: m.prefix, key: m.key} }

// Index is a secondary index on a [Map]. It orders the entries by a key of type I, which a function computes from each
// entry. Entries with equal index keys are ordered by their map keys. The Map keeps the Index up to date.
//
//	type rank struct {
//		Asset string
//		Price uint64 `order:"desc"`
//	}
//
//	var (
//		byPrice = chain.NewIndex("price", func(_ uint64, l Lot) rank { return rank{l.Asset, l.Price} })
//		lots    = chain.NewMap("lots", byPrice)
//	)
type Index[I, K, V any] struct {
	keyOf func(key K, value V) I
	order order[K, V]
}

// MapIndex is an [Index] on a Map[K, V], regardless of its index key type.
type MapIndex[K, V any] interface {
	// attach binds the index to m, whose previously attached indexes are others. It returns the index's part of the
	// Map's schema.
	attach(m *Map[K, V], others []MapIndex[K, V]) string
	// position returns the raw key in the App's state under which the index stores an entry.
	position(key K, value V) []byte
	ordering() *order[K, V]
}

// NewIndex declares an Index, which must be passed to exactly one call of [NewMap] or [MovedMap]. keyOf must be a pure
// function that returns the same result in all versions of the App. Changing it requires a MovedMap. NewIndex panics
// if the name is invalid or I is not a supported key type.
//
// An index key may take at most 164 bytes, measured like the key of a [Map]. [Map.Set] refuses an entry with a longer
// index key, and such an entry stalls a migration. If the App does not limit a string's length, truncate it in keyOf.
func NewIndex[I, K, V any](name string, keyOf func(key K, value V) I) *Index[I, K, V] {
	key, err := keyLayoutOf(reflect.TypeFor[I]())
	mustDeclare(name, err)
	x := &Index[I, K, V]{keyOf: keyOf}
	x.order = order[K, V]{name: name, key: key, index: x}
	return x
}

func (x *Index[I, K, V]) ordering() *order[K, V] { return &x.order }

func (x *Index[I, K, V]) attach(m *Map[K, V], others []MapIndex[K, V]) string {
	name := x.order.name
	if x.order.m != nil && x.order.m != m {
		mustDeclare(m.name, fmt.Errorf("the index %s already belongs to another Map, %s: call NewIndex once for each "+
			"Map, with the same name and function", name, x.order.m.name))
	}
	if slices.ContainsFunc(others, func(o MapIndex[K, V]) bool { return o.ordering().name == name }) {
		mustDeclare(m.name, fmt.Errorf("the index name %s appears twice", name))
	}
	x.order.m = m
	x.order.prefix = []byte(m.name + "\x00i" + name + "\x00")
	return fmt.Sprintf(", index %s %s", name, x.order.key)
}

func (x *Index[I, K, V]) position(key K, value V) []byte {
	return x.order.m.key.encode(x.order.key.encode(x.order.prefix, x.keyOf(key, value)), key)
}

// Range is like [Map.Range], but iterates in index order, and the span selects index keys. If fn modifies an entry so
// that it sorts later in the index, the entry is visited again.
func (x *Index[I, K, V]) Range(r Reader, s Span, fn func(key K, value V) (more bool, err error)) error {
	return x.order.each(r, s, fn)
}

// Page is like [Map.Page], but returns entries in index order, and the span selects index keys.
func (x *Index[I, K, V]) Page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	return x.order.page(r, s, cursor, limit)
}

// order is one way to iterate over a Map: either by map key or by one of its indexes.
type order[K, V any] struct {
	m      *Map[K, V]
	name   string // the index name, if any
	prefix []byte
	key    keyLayout
	index  MapIndex[K, V] // nil when ordering by map key
}

// visitor is called for each entry of an iteration. position is the entry's raw state key in the order being iterated.
type visitor[K, V any] func(position []byte, e Entry[K, V]) (more bool, err error)

func (o *order[K, V]) position(e Entry[K, V]) []byte {
	if o.index != nil {
		return o.index.position(e.Key, e.Value)
	}
	return o.key.encode(o.prefix, e.Key)
}

func (o *order[K, V]) each(r Reader, s Span, fn func(key K, value V) (bool, error)) error {
	b, err := s.bounds(o.prefix, o.key)
	if err != nil {
		return err
	}
	return recordSchemaError(r, o.visit(r, b, func(_ []byte, e Entry[K, V]) (bool, error) {
		return fn(e.Key, e.Value)
	}))
}

func (o *order[K, V]) page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	entries := []Entry[K, V]{}
	b, err := s.bounds(o.prefix, o.key)
	if err != nil {
		return Page[K, V]{Entries: entries}, err
	}
	next, err := o.visitPage(r, b, cursor, limit, func(e Entry[K, V]) (bool, error) {
		entries = append(entries, e)
		return true, nil
	})
	return Page[K, V]{Entries: entries, Next: next}, err
}

// visitPage calls add for each entry of a page, and returns the cursor for the next page. add can end the page early
// by returning false.
func (o *order[K, V]) visitPage(
	r Reader, b bounds, cursor string, limit int, add func(Entry[K, V]) (hasRoom bool, err error),
) (next string, err error) {
	if cursor != "" {
		last, err := base64.RawURLEncoding.DecodeString(cursor)
		if err != nil {
			return "", fmt.Errorf("%w: %s is not a valid cursor", ErrBadSpan, codec.Quote([]byte(cursor)))
		}
		b.skipPast(slices.Concat(o.prefix, last))
	}
	if limit < 1 || limit > MaxPage {
		limit = MaxPage
	}
	var last []byte
	hasRoom := true
	err = o.visit(r, b, func(position []byte, e Entry[K, V]) (_ bool, err error) {
		if limit == 0 || !hasRoom {
			next = base64.RawURLEncoding.EncodeToString(last[len(o.prefix):])
			return false, nil
		}
		limit--
		last = position
		hasRoom, err = add(e)
		return true, err
	})
	return next, recordSchemaError(r, err)
}

func (o *order[K, V]) visit(r Reader, b bounds, fn visitor[K, V]) error {
	if o.m == nil {
		return errors.New("the index does not belong to a Map: pass the index to NewMap")
	}
	if _, err := o.m.checkSchema(r); err != nil {
		return err
	}
	if o.m.old != nil && !b.moved {
		return o.visitMerged(r, b, fn)
	}
	return o.visitStored(r, b, fn)
}

// visitStored iterates over the entries stored in this Map, ignoring any that are still in the old Map of a MovedMap.
func (o *order[K, V]) visitStored(r Reader, b bounds, fn visitor[K, V]) error {
	walk := r.Range
	if b.reverse {
		walk = r.RangeReverse
	}
	var failed error
	err := walk(b.from, b.to, func(position, value []byte) (more bool) {
		var e Entry[K, V]
		if e, failed = o.decodeEntry(r, position, value); failed == nil {
			more, failed = fn(position, e)
		}
		return more && failed == nil
	})
	if err != nil {
		return err
	}
	return failed
}

// decodeEntry decodes a raw state key and value into a map entry. In an index, the raw value is the encoded map key, so
// the entry is looked up in the Map.
func (o *order[K, V]) decodeEntry(r Reader, stored, text []byte) (e Entry[K, V], err error) {
	if o.index != nil {
		var found bool
		stored = slices.Concat(o.m.prefix, text)
		if text, found, err = readShared(r, stored); err != nil {
			return e, err
		} else if !found {
			return e, o.m.schemaError("the key function of index %s has changed", o.name)
		}
	}
	if e.Key, err = o.m.decodeKey(stored); err != nil {
		return e, err
	}
	e.Value, err = o.m.decodeValue(text)
	return e, err
}
