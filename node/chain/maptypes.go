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

// This file compares the Go types that two versions give to the entries of one map. The types are no part of the state:
// a field that is added to a struct must not change the roots of old blocks.

// checkReads returns an error unless keys of the layout before keep their meaning. Both layouts have the same String.
func (l keyLayout) checkReads(before keyLayout) error {
	for i, f := range l {
		named := func(other keyField) bool { return other.name == f.name }
		if f.name != before[i].name && slices.ContainsFunc(before, named) {
			return fmt.Errorf("the field %s of the key has another position", f.name)
		}
		if isInteger(f.typ) && !holdsInteger(f.typ, before[i].typ) {
			return fmt.Errorf("the key has %s in the place of %s", f.typ, before[i].typ)
		}
	}
	return nil
}

// typePairs has the pairs of types that were compared already. A type may contain itself.
type typePairs map[[2]reflect.Type]bool

// checkReads returns an error unless the type next can hold the JSON of every value of the type before. path names the
// place in the value.
func (seen typePairs) checkReads(path string, before, next reflect.Type) error {
	before = withoutPointers(before)
	next = withoutPointers(next)
	pair := [2]reflect.Type{before, next}
	if before == next || seen[pair] {
		return nil
	}
	seen[pair] = true
	from, to := jsonKindOf(before), jsonKindOf(next)
	differs := fmt.Errorf("%s is stored as %s, not as %s", path, before, next)
	switch {
	case to == jsonCustom: // only the stored values can show what its method accepts
		return nil
	case to == jsonText && from == jsonStrictText:
		return nil
	case from != to, to == jsonStrictText:
		return differs
	case to == jsonInteger && !holdsInteger(next, before):
		return differs
	case to == jsonList && !holdsElements(next, before):
		return differs
	case to == jsonList:
		return seen.checkReads("an element of "+path, before.Elem(), next.Elem())
	case to == jsonMap:
		return cmp.Or(seen.checkReads("a key of "+path, before.Key(), next.Key()),
			seen.checkReads("an element of "+path, before.Elem(), next.Elem()))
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
		if err := seen.checkReads(path, stored[name].Type, field.Type); err != nil {
			return err
		}
	}
	return nil
}

// jsonFields returns the fields of a struct's JSON, with those of embedded structs. The names are in lower case,
// because encoding/json ignores the case when it reads.
func jsonFields(t reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	seen := map[reflect.Type]bool{t: true}
	for structs := []reflect.Type{t}; len(structs) > 0; structs = structs[1:] {
		for f := range structs[0].Fields() {
			tag := f.Tag.Get("json")
			name, _, _ := strings.Cut(tag, ",")
			inner := withoutPointers(f.Type)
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
	jsonCustom     jsonKind = iota + 1 // the type decodes its JSON itself
	jsonStrictText                     // a string that only the same type is sure to accept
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
	case p.Implements(reflect.TypeFor[json.Unmarshaler]()):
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
	return jsonBool // NewMap has refused all other kinds
}

func withoutPointers(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

func isInteger(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr }

// holdsInteger reports whether one type of integers has all values of another.
func holdsInteger(t, other reflect.Type) bool {
	signed, otherSigned := reflect.Zero(t).CanInt(), reflect.Zero(other).CanInt()
	if signed == otherSigned {
		return t.Bits() >= other.Bits()
	}
	return signed && t.Bits() > other.Bits()
}

// holdsElements reports whether a slice or an array has room for all elements of another.
func holdsElements(t, other reflect.Type) bool {
	return t.Kind() == reflect.Slice || other.Kind() == reflect.Array && t.Len() >= other.Len()
}
