package chain

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// This file rejects the Go types that encoding/json would not encode and decode faithfully.

// typeUse is an occurrence of a type within a stored value. The keys and elements of a Go map are not addressable, so
// encoding/json ignores their marshalers if those have a pointer receiver.
type typeUse struct {
	typ         reflect.Type
	addressable bool
}

// typeUses is the set of uses that have already been checked. It prevents infinite recursion on recursive types.
type typeUses map[typeUse]bool

// checkStorable returns an error unless values of type t survive a JSON round trip unchanged on every machine.
func (seen typeUses) checkStorable(t reflect.Type, addressable bool) error {
	if seen[typeUse{t, addressable}] {
		return nil
	}
	seen[typeUse{t, addressable}] = true
	if err := checkJSONNames(t, map[string]bool{}, nil); err != nil {
		return err
	}
	switch {
	case !hasCustomMarshaler(t):
	case !addressable && !isMarshaler(t):
		return fmt.Errorf("the marshaler of %s is not called inside a Go map: store a pointer instead", t)
	case hasMethods[json.Marshaler](t) && !hasMethods[jsonv2.MarshalerTo](t):
		return nil // MarshalJSON takes precedence over the text marshalers
	default:
		return checkMarshalers(t)
	}
	switch t.Kind() {
	case reflect.Float32, reflect.Float64, reflect.Complex64, reflect.Complex128:
		return fmt.Errorf("%s is rounded differently on some machines: use an integer or an Amount", t)
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		return fmt.Errorf("values of type %s cannot be stored", t)
	case reflect.Pointer, reflect.Slice:
		return seen.checkStorable(t.Elem(), true)
	case reflect.Array:
		return seen.checkStorable(t.Elem(), addressable)
	case reflect.Map:
		key := t.Key()
		if key.Kind() != reflect.String && !isInteger(key) && (!isText(key) || !isMarshaler(key)) {
			return fmt.Errorf("the keys of %s cannot be stored: use strings, integers or a text marshaler", t)
		}
		return cmp.Or(checkMarshalers(key), seen.checkStorable(key, false), seen.checkStorable(t.Elem(), false))
	case reflect.Struct:
		for f := range t.Fields() {
			if f.Tag.Get("json") == "-" {
				continue
			}
			if !f.IsExported() && (!f.Anonymous || f.Type.Kind() != reflect.Struct) {
				return fmt.Errorf("%s.%s is not exported, so it would not be stored", t, f.Name)
			}
			if err := seen.checkStorable(f.Type, addressable); err != nil {
				return err
			}
		}
	default:
	}
	return nil
}

// checkJSONNames returns an error if one field of struct t would hide another in its JSON encoding. names holds the
// JSON names seen so far, and outer holds the structs that embed t.
func checkJSONNames(t reflect.Type, names map[string]bool, outer []reflect.Type) error {
	if t.Kind() != reflect.Struct || slices.Contains(outer, t) {
		return nil
	}
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && t.NumField() > 1 && hasCustomMarshaler(f.Type) && hasCustomMarshaler(t):
			return fmt.Errorf("only the embedded field %s of %s would be stored: use a named field instead", f.Name, t)
		case name == "-", hasCustomMarshaler(t):
		case hasUnsupportedOption(options):
			return fmt.Errorf("%s.%s: %w", t, f.Name, errJSONOption)
		case f.Anonymous && name == "" && derefType(f.Type).Kind() == reflect.Struct:
			if err := checkJSONNames(derefType(f.Type), names, append(outer, t)); err != nil {
				return err
			}
		case names[cmp.Or(name, f.Name)]:
			return fmt.Errorf("two fields have the JSON name %s: rename one of the fields", cmp.Or(name, f.Name))
		default:
			names[cmp.Or(name, f.Name)] = true
		}
	}
	return nil
}

var errJSONOption = errors.New(`the JSON options "embed" and "format" are not supported`)

// hasUnsupportedOption reports whether the options of a json tag include "embed", which can hide fields, or "format",
// which makes encoding fail.
func hasUnsupportedOption(options string) bool {
	return strings.Contains(options, "embed") || strings.Contains(options, "format:")
}

// checkMarshalers returns an error if t could be encoded in one format but decoded in another, because encoding/json
// prefers MarshalJSONTo and AppendText to MarshalJSON and MarshalText. It does so even if the method is only promoted
// from an embedded type, such as big.Rat.
func checkMarshalers(t reflect.Type) error {
	if hasMethods[encoding.TextAppender](t) && !isText(t) && !hasJSONUnmarshaler(t) {
		return fmt.Errorf("%s has AppendText, so it also needs UnmarshalText", t)
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		if !f.Anonymous {
			continue
		}
		inner := derefType(f.Type)
		if hasMethods[jsonv2.MarshalerTo](inner) || hasMethods[encoding.TextAppender](inner) {
			return fmt.Errorf("the embedded field %s can override the marshaler of %s: "+
				"use a named field, and call its marshalers explicitly", f.Name, t)
		}
	}
	return nil
}

// hasMethods reports whether a pointer to t implements the interface I.
func hasMethods[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// isMarshaler reports whether t itself, as opposed to a pointer to it, has a marshaler that encoding/json calls.
func isMarshaler(t reflect.Type) bool {
	return slices.ContainsFunc([]reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender](),
	}, t.Implements)
}

// hasCustomMarshaler reports whether t has a custom JSON or text marshaler. It checks the pointer type, because some
// marshalers, such as big.Int's, have a pointer receiver.
func hasCustomMarshaler(t reflect.Type) bool { return isMarshaler(reflect.PointerTo(t)) }

// hasJSONUnmarshaler reports whether t decodes its own JSON, with either of the methods that encoding/json calls.
func hasJSONUnmarshaler(t reflect.Type) bool {
	return hasMethods[json.Unmarshaler](t) || hasMethods[jsonv2.UnmarshalerFrom](t)
}
