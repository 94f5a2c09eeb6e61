package chain

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/internal/codec"
)

// keyLayout encodes keys so that the order of the bytes is the order of the keys. It has the fields of a struct, at any
// depth, or one field for another type. No encoded field is a prefix of another value of that field.
type keyLayout []keyField

type keyField struct {
	path       []int // for reflect.Value.FieldByIndex, empty for the key itself
	kind       keyKind
	size       int // of the encoded field, 0 for a string
	descending bool
	name       string // in Go, with those of the structs around it
	typ        reflect.Type
}

type keyKind string

const (
	keyString keyKind = "string"
	keyBool   keyKind = "bool"
	keyInt    keyKind = "int"
	keyUint   keyKind = "uint"
	keyBytes  keyKind = "bytes"
	keyAmount keyKind = "amount"
	keyTime   keyKind = "time"
)

const signBit = 1 << 63

// keyLayoutOf returns the layout of a type, or an error if it cannot be a key.
func keyLayoutOf(t reflect.Type) (keyLayout, error) {
	switch zero := reflect.Zero(t); {
	case t == reflect.TypeFor[Amount]():
		return keyLayout{{kind: keyAmount, size: AmountBytes, typ: t}}, nil
	case t == reflect.TypeFor[time.Time]():
		return keyLayout{{kind: keyTime, size: 8 + 4, typ: t}}, nil
	case t.Kind() == reflect.String:
		return keyLayout{{kind: keyString, typ: t}}, nil
	case t.Kind() == reflect.Bool:
		return keyLayout{{kind: keyBool, size: 1, typ: t}}, nil
	case zero.CanInt():
		return keyLayout{{kind: keyInt, size: 8, typ: t}}, nil
	case zero.CanUint():
		return keyLayout{{kind: keyUint, size: 8, typ: t}}, nil
	case t.Kind() == reflect.Array && t.Elem() == reflect.TypeFor[byte]() && t.Len() > 0:
		return keyLayout{{kind: keyBytes, size: t.Len(), typ: t}}, nil
	case t.Kind() != reflect.Struct:
		return nil, fmt.Errorf("%s cannot be in a key", t)
	}
	var layout keyLayout
	for i := range t.NumField() {
		f := t.Field(i)
		order := f.Tag.Get("order")
		if !f.IsExported() || order != "" && order != "desc" {
			return nil, fmt.Errorf(`%s.%s is not exported, or its tag "order" is not "desc"`, t, f.Name)
		}
		inner, err := keyLayoutOf(f.Type)
		if err != nil {
			return nil, err
		}
		for _, field := range inner {
			field.path = slices.Concat([]int{i}, field.path)
			field.name = strings.TrimSuffix(f.Name+"."+field.name, ".")
			field.descending = field.descending != (order == "desc")
			layout = append(layout, field)
		}
	}
	return layout, nil
}

// String describes all that the encoding depends on.
func (l keyLayout) String() string {
	texts := make([]string, len(l))
	for i, f := range l {
		texts[i] = string(f.kind)
		if f.kind == keyBytes {
			texts[i] += fmt.Sprint(f.size)
		}
		if f.descending {
			texts[i] += " desc"
		}
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

func (f *keyField) of(key reflect.Value) reflect.Value {
	if len(f.path) == 0 {
		return key
	}
	return key.FieldByIndex(f.path)
}

// encode returns a prefix and the bytes of a key, which has the layout's type.
func (l keyLayout) encode(prefix []byte, key any) []byte {
	buf, v := slices.Clip(prefix), reflect.ValueOf(key)
	for i := range l {
		buf = l[i].append(buf, l[i].of(v))
	}
	return buf
}

func (f *keyField) append(buf []byte, v reflect.Value) []byte {
	start := len(buf)
	switch f.kind {
	case keyString:
		buf = append(append(buf, strings.ReplaceAll(v.String(), "\x00", "\x00\xff")...), 0, 1)
	case keyBool:
		if buf = append(buf, 0); v.Bool() {
			buf[start] = 1
		}
	case keyInt:
		buf = binary.BigEndian.AppendUint64(buf, uint64(v.Int())^signBit)
	case keyUint:
		buf = binary.BigEndian.AppendUint64(buf, v.Uint())
	case keyBytes:
		buf = append(buf, make([]byte, f.size)...)
		reflect.Copy(reflect.ValueOf(buf[start:]), v)
	case keyAmount:
		a, _ := reflect.TypeAssert[Amount](v)
		all := a.Bytes32()
		buf = append(buf, all[:]...)
	case keyTime:
		t, _ := reflect.TypeAssert[time.Time](v)
		buf = binary.BigEndian.AppendUint64(buf, uint64(t.Unix())^signBit)
		buf = binary.BigEndian.AppendUint32(buf, uint32(t.Nanosecond()))
	}
	if f.descending {
		invert(buf[start:])
	}
	return buf
}

func invert(b []byte) {
	for i := range b {
		b[i] = ^b[i]
	}
}

// decode decodes the output of encode, without the prefix, into a settable value. It returns false for other bytes.
func (l keyLayout) decode(data []byte, key reflect.Value) bool {
	for i := range l {
		own, rest, ok := l[i].cut(data)
		if !ok || !l[i].set(l[i].of(key), own) {
			return false
		}
		data = rest
	}
	return len(data) == 0
}

// cut returns the field at the beginning of data in its ascending form, and the bytes after it.
func (f *keyField) cut(data []byte) (own, rest []byte, ok bool) {
	if own = data; f.descending {
		own = bytes.Clone(data)
		invert(own)
	}
	size := f.size
	if f.kind == keyString {
		size = bytes.Index(own, []byte{0, 1}) + 2
	}
	if size > len(own) || f.kind == keyString && size < 2 {
		return nil, nil, false
	}
	return own[:size], data[size:], true
}

// set returns false if a number does not fit v.
func (f *keyField) set(v reflect.Value, data []byte) bool {
	switch f.kind {
	case keyString:
		v.SetString(strings.ReplaceAll(string(data[:len(data)-2]), "\x00\xff", "\x00"))
	case keyBool:
		v.SetBool(data[0] != 0)
	case keyInt:
		n := int64(binary.BigEndian.Uint64(data) ^ signBit)
		v.SetInt(n)
		return !v.OverflowInt(n)
	case keyUint:
		n := binary.BigEndian.Uint64(data)
		v.SetUint(n)
		return !v.OverflowUint(n)
	case keyBytes:
		reflect.Copy(v, reflect.ValueOf(data))
	case keyAmount:
		v.Set(reflect.ValueOf(AmountFromBytes32([AmountBytes]byte(data))))
	case keyTime:
		seconds := int64(binary.BigEndian.Uint64(data) ^ signBit)
		v.Set(reflect.ValueOf(time.Unix(seconds, int64(binary.BigEndian.Uint32(data[8:]))).UTC()))
	}
	return true
}

// encodeFirst is encode for the first fields of a key. A struct among the values stands for its fields.
func (l keyLayout) encodeFirst(prefix []byte, values []any) ([]byte, error) {
	buf, rest := slices.Clip(prefix), l
	for _, value := range values {
		if value == nil {
			return nil, fmt.Errorf("%w: nil is no part of the key %s", ErrBadSpan, l)
		}
		given, err := keyLayoutOf(reflect.TypeOf(value))
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrBadSpan, err)
		}
		for _, g := range given {
			v := g.of(reflect.ValueOf(value))
			if len(rest) > 0 && rest[0].kind == keyUint && g.kind == keyInt && v.Int() >= 0 { // a constant is an int
				v = reflect.ValueOf(uint64(v.Int()))
				g.kind = keyUint
			}
			if len(rest) == 0 || rest[0].kind != g.kind || rest[0].size != g.size {
				return nil, fmt.Errorf("%w: a %T does not fit the key %s there", ErrBadSpan, value, l)
			}
			buf = rest[0].append(buf, v)
			rest = rest[1:]
		}
	}
	return buf, nil
}

// Span selects entries of a [Map] or an [Index] by the fields of their keys. The zero value selects all, in the order
// of the keys. For a key struct{Asset string; Price uint64}:
//
//	chain.Prefix("gold")                     all prices of gold, the lowest first
//	chain.Prefix("gold").From(10).To(20)     those from 10 to 20, both included
//	chain.Prefix("gold").Reverse()           the highest first
//	chain.All().From("gold", 10)             from there to the end
type Span struct {
	prefix, from, to []any
	reverse, moved   bool
}

// All returns the Span of all entries.
func All() Span { return Span{} }

// Prefix returns the Span of the keys whose first fields have these values.
func Prefix(fields ...any) Span { return Span{prefix: fields} }

// From leaves out the keys whose fields after the prefix come before these values, in the order of the keys.
func (s Span) From(fields ...any) Span {
	s.from = fields
	return s
}

// To leaves out the keys whose fields after the prefix come after these values, in the order of the keys.
func (s Span) To(fields ...any) Span {
	s.to = fields
	return s
}

// Reverse returns the same entries, the last one first.
func (s Span) Reverse() Span {
	s.reverse = !s.reverse
	return s
}

// Moved leaves out the entries of a [MovedMap] that are still in the old Map.
func (s Span) Moved() Span {
	s.moved = true
	return s
}

// bounds are the keys of the App's state with from <= key < to, and their direction.
type bounds struct {
	from, to       []byte
	reverse, moved bool
}

func (s Span) bounds(prefix []byte, l keyLayout) (bounds, error) {
	from, err := l.encodeFirst(prefix, slices.Concat(s.prefix, s.from))
	if err != nil {
		return bounds{}, err
	}
	to, err := l.encodeFirst(prefix, slices.Concat(s.prefix, s.to))
	return bounds{from: from, to: codec.PrefixEnd(to), reverse: s.reverse, moved: s.moved}, err
}

func (b *bounds) contain(key []byte) bool {
	return bytes.Compare(b.from, key) <= 0 && bytes.Compare(key, b.to) < 0
}

// before reports whether key x is visited before y.
func (b *bounds) before(x, y []byte) bool {
	if b.reverse {
		return bytes.Compare(x, y) > 0
	}
	return bytes.Compare(x, y) < 0
}

// skip leaves out a key and all that are visited before it.
func (b *bounds) skip(key []byte) {
	switch {
	case b.reverse && bytes.Compare(key, b.to) < 0:
		b.to = key
	case !b.reverse && bytes.Compare(key, b.from) >= 0:
		b.from = slices.Concat(key, []byte{0})
	}
}
