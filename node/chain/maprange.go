package chain

import (
	"encoding/base64"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/baton-ha/baton/node/internal/codec"
)

// MaxPage is the greatest number of entries in a [Page].
const MaxPage = 1000

// Entry is a key of a [Map] and its value.
type Entry[K, V any] struct {
	Key   K `json:"key"`
	Value V `json:"value"`
}

// Page is a part of a long list, for the answer to a query.
type Page[K, V any] struct {
	// Entries is not nil.
	Entries []Entry[K, V] `json:"entries" null:"never"`
	// Next is the cursor of the next page, "" if this is the last. It needs no escapes in a URL.
	Next string `json:"next,omitempty"`
}

// Range calls fn for each entry of a span, until fn returns false or an error. fn may change the Map: the entries ahead
// are visited as they are when Range gets there. Range returns the error of fn, [ErrBadSpan] or [ErrMoving].
func (m *Map[K, V]) Range(r Reader, s Span, fn func(key K, value V) (more bool, err error)) error {
	return m.order().each(r, s, fn)
}

// Page returns up to limit entries of a span. A limit that is not from 1 to [MaxPage] means MaxPage. cursor is "" for
// the first page, and then [Page.Next]. An entry that keeps its place is on exactly one page, whatever else changes
// between the calls. Page returns [ErrBadSpan] or [ErrMoving].
func (m *Map[K, V]) Page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	return m.order().page(r, s, cursor, limit)
}

func (m *Map[K, V]) order() *order[K, V] { return &order[K, V]{m: m, prefix: m.prefix, key: m.key} }

// Index is a second order of the entries of a [Map], by a key of type I that a function computes. Entries with equal
// keys are in the Map's order. The Map updates the Index.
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

// MapIndex is an [Index] with any type of key.
type MapIndex[K, V any] interface {
	// attach gives the index to a Map that has some others, and returns a description of its form.
	attach(m *Map[K, V], others []MapIndex[K, V]) string
	// position returns the key of the App's state that an entry has in the index.
	position(key K, value V) []byte
	ordering() *order[K, V]
}

// NewIndex returns an Index for one call of [NewMap] or [MovedMap]. keyOf must depend only on its arguments, and give
// the same result in all versions of the App: another function needs a MovedMap. NewIndex panics as NewMap does.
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
	twice := slices.ContainsFunc(others, func(o MapIndex[K, V]) bool { return o.ordering().name == name })
	if x.order.m != nil || twice {
		mustDeclare(m.name, fmt.Errorf("the index %s belongs to another Map, or its name appears twice", name))
	}
	x.order.m = m
	x.order.prefix = []byte(m.name + "\x00i" + name + "\x00")
	return fmt.Sprintf(", index %s %s", name, x.order.key)
}

func (x *Index[I, K, V]) position(key K, value V) []byte {
	return x.order.m.key.encode(x.order.key.encode(x.order.prefix, x.keyOf(key, value)), key)
}

// Range is [Map.Range] in the order of the Index. The span is about its keys. An entry that fn moves ahead is visited
// again.
func (x *Index[I, K, V]) Range(r Reader, s Span, fn func(key K, value V) (more bool, err error)) error {
	return x.order.each(r, s, fn)
}

// Page is [Map.Page] in the order of the Index. The span is about its keys.
func (x *Index[I, K, V]) Page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	return x.order.page(r, s, cursor, limit)
}

// order is the entries of a Map in its own order, or in that of an index.
type order[K, V any] struct {
	m      *Map[K, V]
	name   string // of the index
	prefix []byte
	key    keyLayout
	index  MapIndex[K, V] // nil for the Map's own order
}

// visitor receives an entry and its position: its key in the App's state, in one order.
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
	return noteChanged(r, o.visit(r, b, func(_ []byte, e Entry[K, V]) (bool, error) { return fn(e.Key, e.Value) }))
}

func (o *order[K, V]) page(r Reader, s Span, cursor string, limit int) (Page[K, V], error) {
	b, err := s.bounds(o.prefix, o.key)
	if err != nil {
		return Page[K, V]{}, err
	}
	if cursor != "" {
		last, err := base64.RawURLEncoding.DecodeString(cursor)
		if err != nil {
			return Page[K, V]{}, fmt.Errorf("%w: %s is no cursor", ErrBadSpan, codec.Quoted([]byte(cursor)))
		}
		b.skip(slices.Concat(o.prefix, last))
	}
	if limit < 1 || limit > MaxPage {
		limit = MaxPage
	}
	p := Page[K, V]{Entries: []Entry[K, V]{}}
	var last []byte
	err = o.visit(r, b, func(position []byte, e Entry[K, V]) (bool, error) {
		if len(p.Entries) == limit {
			p.Next = base64.RawURLEncoding.EncodeToString(last[len(o.prefix):])
			return false, nil
		}
		p.Entries = append(p.Entries, e)
		last = position
		return true, nil
	})
	return p, noteChanged(r, err)
}

func (o *order[K, V]) visit(r Reader, b bounds, fn visitor[K, V]) error {
	if o.m == nil {
		return errors.New("the index was given to no Map")
	}
	if _, err := o.m.checkForm(r); err != nil {
		return err
	}
	if o.m.old != nil && !b.moved {
		return o.visitBoth(r, b, fn)
	}
	return o.visitStored(r, b, fn)
}

// visitStored visits the entries that are stored in this Map.
func (o *order[K, V]) visitStored(r Reader, b bounds, fn visitor[K, V]) error {
	walk := r.Range
	if b.reverse {
		walk = r.RangeBack
	}
	var failed error
	err := walk(b.from, b.to, func(position, value []byte) (more bool) {
		var e Entry[K, V]
		if e, failed = o.entry(r, position, value); failed == nil {
			more, failed = fn(position, e)
		}
		return more && failed == nil
	})
	if err != nil {
		return err
	}
	return failed
}

// entry decodes an entry of the App's state. The value of an index is the key of the Map.
func (o *order[K, V]) entry(r Reader, stored, text []byte) (e Entry[K, V], err error) {
	if o.index != nil {
		var found bool
		stored = slices.Concat(o.m.prefix, text)
		if text, found, err = r.Get(stored); err != nil {
			return e, err
		} else if !found {
			return e, o.m.changed("the function of the index %s has changed", o.name)
		}
	}
	if e.Key, err = o.m.decodeKey(stored); err != nil {
		return e, err
	}
	e.Value, err = o.m.decodeValue(text)
	return e, err
}
