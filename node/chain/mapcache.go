package chain

import (
	"encoding"
	"reflect"
	"sync/atomic"
)

// maxCachedValueBytes limits the size of the JSON in a valueCache.
const maxCachedValueBytes = 4 << 10

// valueCache holds the value that a [Map] decoded most recently. Handlers often decode the same JSON repeatedly: they
// read their settings in every transaction, and replacing an indexed entry decodes the old value again.
//
// The cache is keyed by the JSON itself, which the Map still reads from the state and is charged for. It is therefore
// valid for every state, and needs no invalidation after a write or a rollback. It is safe for concurrent use, and a
// nil cache is always empty.
type valueCache[V any] struct {
	last atomic.Pointer[decodedValue[V]]
}

// decodedValue is a value and the JSON that it was decoded from. It is immutable.
type decodedValue[V any] struct {
	text  string
	value V
}

// newValueCache returns an empty cache, or nil if values of type V must not be cached.
func newValueCache[V any]() *valueCache[V] {
	if !isCacheable(reflect.TypeFor[V]()) {
		return nil
	}
	return &valueCache[V]{}
}

func (c *valueCache[V]) get(text []byte) (value V, found bool) {
	if c != nil {
		if last := c.last.Load(); last != nil && last.text == string(text) {
			return last.value, true
		}
	}
	return value, false
}

func (c *valueCache[V]) put(text []byte, value V) {
	if c != nil && len(text) <= maxCachedValueBytes {
		c.last.Store(&decodedValue[V]{string(text), value})
	}
}

// isCacheable reports whether copying a decoded value of type t is indistinguishable from decoding it again. This
// requires that the copies share no mutable memory, and that decoding runs none of the App's code.
func isCacheable(t reflect.Type) bool {
	switch p := reflect.PointerTo(t); {
	case t == reflect.TypeFor[PublicKey](), t == reflect.TypeFor[Amount]():
		return true
	case hasJSONUnmarshaler(t), p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return false
	case t.Kind() == reflect.Array:
		return isCacheable(t.Elem())
	case t.Kind() == reflect.Struct:
		for f := range t.Fields() {
			if !isCacheable(f.Type) {
				return false
			}
		}
		return true
	}
	return t.Kind() == reflect.String || t.Kind() == reflect.Bool || isInteger(t)
}
