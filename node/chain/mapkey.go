package chain

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain/codec"
)

// keyLayout is an order-preserving encoding of map keys: the encoded bytes sort in the same order as the keys. It
// contains one keyField per leaf field of a struct key, or a single keyField for any other key type. Each field's
// encoding is prefix-free, so fields can be concatenated.
type keyLayout []keyField

type keyField struct {
	path       []int // for reflect.Value.FieldByIndex, empty for the key itself
	kind       keyKind
	size       int // encoded size in bytes; 0 for a string
	descending bool
	name       string // dotted Go field name, such as "Pair.Asset"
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
		return nil, fmt.Errorf("type %s cannot be used in a key", t)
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

// String describes the layout. Two layouts with the same description encode keys identically.
func (l keyLayout) String() string {
	texts := make([]string, len(l))
	for i, f := range l {
		texts[i] = f.typeName()
		if f.descending {
			texts[i] += " desc"
		}
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

func (f *keyField) typeName() string {
	if f.kind == keyBytes {
		return fmt.Sprintf("%s%d", f.kind, f.size)
	}
	return string(f.kind)
}

func (f *keyField) valueIn(key reflect.Value) reflect.Value {
	if len(f.path) == 0 {
		return key
	}
	return key.FieldByIndex(f.path)
}

// newKeyBuffer returns a copy of prefix with room for a typical key.
func newKeyBuffer(prefix []byte) []byte {
	const usualBytes = 32
	return append(make([]byte, 0, len(prefix)+usualBytes), prefix...)
}

// encode returns prefix followed by the encoded key, which must be of the layout's type.
func (l keyLayout) encode(prefix []byte, key any) []byte {
	buf, v := newKeyBuffer(prefix), reflect.ValueOf(key)
	for i := range l {
		buf = l[i].append(buf, l[i].valueIn(v))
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
		invertBytes(buf[start:])
	}
	return buf
}

func invertBytes(b []byte) {
	for i := range b {
		b[i] = ^b[i]
	}
}

// decode is the inverse of encode. It decodes data, which excludes the prefix, into the settable value key. It returns
// false if data is malformed.
func (l keyLayout) decode(data []byte, key reflect.Value) bool {
	for i := range l {
		own, rest, ok := l[i].cut(data)
		if !ok || !l[i].set(l[i].valueIn(key), own) {
			return false
		}
		data = rest
	}
	return len(data) == 0
}

// cut splits this field's encoding off the front of data, and returns it along with the remaining bytes. For a
// descending field, it undoes the bit inversion.
func (f *keyField) cut(data []byte) (own, rest []byte, ok bool) {
	if own = data; f.descending {
		own = bytes.Clone(data)
		invertBytes(own)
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

// set decodes the field from data into v. It returns false if an integer overflows v.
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

// encodeLeadingFields encodes values as the leading fields of a key, after prefix. A struct value is expanded into its
// fields.
func (l keyLayout) encodeLeadingFields(prefix []byte, values []any) ([]byte, error) {
	buf, rest := newKeyBuffer(prefix), l
	for _, value := range values {
		if value == nil {
			return nil, fmt.Errorf("%w: nil is not a valid field of the key %s", ErrBadSpan, l)
		}
		given, err := keyLayoutOf(reflect.TypeOf(value))
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrBadSpan, err)
		}
		for _, g := range given {
			v := g.valueIn(reflect.ValueOf(value))
			// accept an untyped constant, which arrives as an int, for an unsigned field
			if len(rest) > 0 && rest[0].kind == keyUint && g.kind == keyInt && v.Int() >= 0 {
				v = reflect.ValueOf(uint64(v.Int()))
				g.kind = keyUint
			}
			if len(rest) == 0 || rest[0].kind != g.kind || rest[0].size != g.size {
				return nil, fmt.Errorf("%w: a %T does not match the next field of the key %s", ErrBadSpan, value, l)
			}
			buf = rest[0].append(buf, v)
			rest = rest[1:]
		}
	}
	return buf, nil
}

// Span selects a range of entries in a [Map] or an [Index] by the fields of their keys. The zero value selects all
// entries in key order. For example, with the key type struct{Asset string; Price uint64}:
//
//	chain.Prefix("gold")                     all gold entries, lowest price first
//	chain.Prefix("gold").From(10).To(20)     gold entries with prices from 10 to 20, inclusive
//	chain.Prefix("gold").Reverse()           all gold entries, highest price first
//	chain.All().From("gold", 10)             everything from ("gold", 10) to the end
type Span struct {
	prefix, from, to []any
	reverse, moved   bool
}

// All returns a Span that selects every entry.
func All() Span { return Span{} }

// Prefix returns a Span that selects the keys whose leading fields equal the given values.
func Prefix(fields ...any) Span { return Span{prefix: fields} }

// From sets the span's inclusive lower bound in key order. The values apply to the key fields that follow the prefix.
func (s Span) From(fields ...any) Span {
	s.from = fields
	return s
}

// To sets the span's inclusive upper bound in key order. The values apply to the key fields that follow the prefix.
func (s Span) To(fields ...any) Span {
	s.to = fields
	return s
}

// Reverse returns a Span that selects the same entries in the opposite order.
func (s Span) Reverse() Span {
	s.reverse = !s.reverse
	return s
}

// Moved restricts the span to the entries of a [MovedMap] that are stored in the new Map, skipping those that have not
// been migrated yet.
func (s Span) Moved() Span {
	s.moved = true
	return s
}

// bounds is a Span resolved to raw keys in the App's state: the range from <= key < to, and the direction of
// iteration.
type bounds struct {
	from, to       []byte
	reverse, moved bool
}

func (s Span) bounds(prefix []byte, l keyLayout) (bounds, error) {
	from, err := l.encodeLeadingFields(prefix, slices.Concat(s.prefix, s.from))
	if err != nil {
		return bounds{}, err
	}
	to, err := l.encodeLeadingFields(prefix, slices.Concat(s.prefix, s.to))
	return bounds{from: from, to: codec.PrefixEnd(to), reverse: s.reverse, moved: s.moved}, err
}

func (b *bounds) contains(key []byte) bool {
	return bytes.Compare(b.from, key) <= 0 && bytes.Compare(key, b.to) < 0
}

// before reports whether key x is visited before y.
func (b *bounds) before(x, y []byte) bool {
	if b.reverse {
		return bytes.Compare(x, y) > 0
	}
	return bytes.Compare(x, y) < 0
}

// skipPast narrows the bounds to the keys that are visited after key.
func (b *bounds) skipPast(key []byte) {
	switch {
	case b.reverse && bytes.Compare(key, b.to) < 0:
		b.to = key
	case !b.reverse && bytes.Compare(key, b.from) >= 0:
		b.from = slices.Concat(key, []byte{0})
	}
}
