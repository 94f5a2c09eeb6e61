package chain

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// This file checks that the Go types that two App versions declare for the same map are compatible. The types are not
// recorded in the state, because adding a field to a struct must not change the state roots of old blocks.

// checkCompatible returns an error if keys written with the layout before would be misread with l, because fields were
// reordered or an integer type was narrowed. Both layouts must have the same String.
func (l keyLayout) checkCompatible(before keyLayout) error {
	for i, f := range l {
		named := func(other keyField) bool { return other.name == f.name }
		if f.name != before[i].name && slices.ContainsFunc(before, named) {
			return fmt.Errorf("the field %s of the key has changed position", f.name)
		}
		if isInteger(f.typ) && !canHoldInteger(f.typ, before[i].typ) {
			return fmt.Errorf("the key type %s cannot hold every value of the stored type %s", f.typ, before[i].typ)
		}
	}
	return nil
}

// typePairs is the set of type pairs that have already been compared. It prevents infinite recursion on recursive
// types.
type typePairs map[[2]reflect.Type]bool

// checkCompatible returns an error unless the JSON encoding of every value of type before can be decoded into type
// next. path describes the location within the value, for error messages.
func (seen typePairs) checkCompatible(path string, before, next reflect.Type) error {
	before = derefType(before)
	next = derefType(next)
	pair := [2]reflect.Type{before, next}
	if before == next || seen[pair] {
		return nil
	}
	seen[pair] = true
	from, to := jsonKindOf(before), jsonKindOf(next)
	differs := fmt.Errorf("%s is stored as %s, not as %s", path, before, next)
	switch {
	case to == jsonCustom: // a custom UnmarshalJSON can only be checked against stored values
		return nil
	case to == jsonText && from == jsonStrictText:
		return nil
	case from != to, to == jsonStrictText:
		return differs
	case to == jsonInteger && !canHoldInteger(next, before):
		return differs
	case to == jsonList && !canHoldElements(next, before):
		return differs
	case to == jsonList:
		return seen.checkCompatible("an element of "+path, before.Elem(), next.Elem())
	case to == jsonMap:
		return cmp.Or(seen.checkCompatible("a key of "+path, before.Key(), next.Key()),
			seen.checkCompatible("an element of "+path, before.Elem(), next.Elem()))
	case to == jsonObject:
		return seen.checkFields(path, before, next)
	}
	return nil
}

func (seen typePairs) checkFields(path string, before, next reflect.Type) error {
	stored, declared := jsonFields(before), jsonFields(next)
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		field, ok := declared[name]
		if !ok {
			return fmt.Errorf("%s is stored with the field %q, which %s lacks", path, name, next)
		}
		path := fmt.Sprintf("the field %q of %s", name, path)
		if isQuoted(field) != isQuoted(stored[name]) {
			return fmt.Errorf(`%s has the option "string" in only one version`, path)
		}
		if err := seen.checkCompatible(path, stored[name].Type, field.Type); err != nil {
			return err
		}
	}
	return nil
}

// jsonFields returns the fields of struct t by JSON name, including the fields of embedded structs. The names are
// lowercased, because encoding/json ignores case when decoding.
func jsonFields(t reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	seen := map[reflect.Type]bool{t: true}
	for structs := []reflect.Type{t}; len(structs) > 0; structs = structs[1:] {
		for f := range structs[0].Fields() {
			tag := f.Tag.Get("json")
			name, _, _ := strings.Cut(tag, ",")
			inner := derefType(f.Type)
			switch {
			case tag == "-":
			case f.Anonymous && name == "" && inner.Kind() == reflect.Struct:
				if !seen[inner] {
					seen[inner] = true
					structs = append(structs, inner)
				}
			default:
				name = strings.ToLower(cmp.Or(name, f.Name))
				if _, hidden := fields[name]; !hidden {
					fields[name] = f
				}
			}
		}
	}
	return fields
}

func isQuoted(f reflect.StructField) bool {
	return slices.Contains(strings.Split(f.Tag.Get("json"), ",")[1:], "string")
}

// jsonKind is the kind of JSON that a Go type is stored as.
type jsonKind uint8

const (
	jsonCustom     jsonKind = iota + 1 // the type decodes its own JSON
	jsonStrictText                     // a string with a fixed format, such as an Amount
	jsonText
	jsonBytes
	jsonBool
	jsonInteger
	jsonList
	jsonMap
	jsonObject
)

func jsonKindOf(t reflect.Type) jsonKind {
	switch p := reflect.PointerTo(t); {
	case t == reflect.TypeFor[PublicKey](), t == reflect.TypeFor[Amount](), t == reflect.TypeFor[time.Time]():
		return jsonStrictText
	case hasJSONUnmarshaler(t) && t != reflect.TypeFor[json.Number]():
		return jsonCustom
	case p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()), t.Kind() == reflect.String:
		return jsonText
	case isInteger(t):
		return jsonInteger
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return jsonBytes
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return jsonList
	case t.Kind() == reflect.Map:
		return jsonMap
	case t.Kind() == reflect.Struct:
		return jsonObject
	}
	return jsonBool // NewMap has rejected all other kinds
}

func derefType(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

func isInteger(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr }

// canHoldInteger reports whether the integer type t can represent every value of the integer type other.
func canHoldInteger(t, other reflect.Type) bool {
	signed, otherSigned := reflect.Zero(t).CanInt(), reflect.Zero(other).CanInt()
	if signed == otherSigned {
		return t.Bits() >= other.Bits()
	}
	return signed && t.Bits() > other.Bits()
}

// canHoldElements reports whether the slice or array type t can hold as many elements as other.
func canHoldElements(t, other reflect.Type) bool {
	return t.Kind() == reflect.Slice || other.Kind() == reflect.Array && t.Len() >= other.Len()
}
