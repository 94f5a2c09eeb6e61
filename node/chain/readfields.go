package chain

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain/internal/appdef"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// ReadFields decodes all fields of a JSON object into the struct type M, with the same strict rules as the methods of
// [Fields]. The json tags define the field names. A field tagged omitzero or omitempty is optional, and defaults to
// its zero value. The supported field types are:
//
//   - string, bool, and signed and unsigned integers. A time.Duration is a number of nanoseconds.
//   - [PublicKey] and [Amount], parsed as by [Fields.PublicKey] and [Fields.Amount]. An Amount may be zero only if the
//     field is optional.
//   - Types that implement UnmarshalText, such as block.Hash, which are decoded from a string. A time.Time is parsed
//     as RFC 3339 and converted to UTC.
//   - Structs and slices of these types. null is decoded as an empty slice.
//
// ReadFields returns [ErrBadField] for invalid input, and a different error if M contains an unsupported type.
func ReadFields[M any](f *Fields) (m M, err error) {
	layout, err := layoutOf(reflect.TypeFor[M]())
	if err != nil {
		return m, err
	}
	readStruct(f, layout, reflect.ValueOf(&m).Elem())
	return m, f.Err()
}

// fieldLayout describes how to decode one field of a message struct.
type fieldLayout struct {
	MessageField
	index int
	decoder
}

// decoder decodes JSON values of one kind into a Go type. read returns a description of why the value is invalid, or
// "" if it is valid.
type decoder struct {
	kind jsonscan.Kind
	read func(v jsonscan.Value, into reflect.Value) (problem string)
}

func readStruct(f *Fields, layout []fieldLayout, into reflect.Value) {
	for i := range layout {
		l := &layout[i]
		if l.Optional && !f.Has(l.Name) {
			continue
		}
		v, ok := f.take(l.Name, l.kind)
		if !ok {
			return
		}
		if problem := l.read(v, into.Field(l.index)); problem != "" {
			f.Fail(l.Name, problem)
			return
		}
	}
}

// layoutOf returns the fields of a struct. It returns an error for types that [ReadFields] does not support.
func layoutOf(t reflect.Type) ([]fieldLayout, error) { return layoutAt(t, 0) }

func layoutAt(t reflect.Type, depth int) ([]fieldLayout, error) {
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("%s is not a struct", t)
	}
	if depth > appdef.MaxPayloadDepth {
		return nil, fmt.Errorf("%s contains itself", t)
	}
	var layout []fieldLayout
	for i := range t.NumField() {
		f := t.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" || !f.IsExported() && !f.Anonymous {
			continue
		}
		if f.Anonymous {
			return nil, fmt.Errorf("%s embeds %s, which is not supported", t, f.Name)
		}
		if hasUnsupportedOption(options) {
			return nil, fmt.Errorf("%s.%s: %w", t, f.Name, errJSONOption)
		}
		if name == "" {
			name = f.Name
		}
		if name == "type" && depth == 0 {
			return nil, fmt.Errorf(`%s.%s: the field name "type" is reserved for the message type`, t, f.Name)
		}
		if slices.ContainsFunc(layout, func(l fieldLayout) bool { return l.Name == name }) {
			return nil, fmt.Errorf("%s has two fields named %q", t, name)
		}
		optional := slices.ContainsFunc(strings.Split(options, ","), func(o string) bool {
			return o == "omitzero" || o == "omitempty"
		})
		d, err := decoderOf(f.Type, optional, depth)
		if err != nil {
			return nil, fmt.Errorf("%s.%s: %w", t, f.Name, err)
		}
		layout = append(layout, fieldLayout{
			MessageField: MessageField{
				Name: name, GoName: f.Name, Type: f.Type, Optional: optional,
				Help: f.Tag.Get("help"),
			},
			index: i, decoder: d,
		})
	}
	if len(layout) > maxFields {
		return nil, fmt.Errorf("%s has %d fields, the limit is %d", t, len(layout), maxFields)
	}
	return layout, nil
}

var errUnsupported = errors.New(
	"is not supported: use string, bool, an integer, PublicKey, Amount, a type with UnmarshalText, or a " +
		"struct or slice of these")

func decoderOf(t reflect.Type, zero bool, depth int) (decoder, error) {
	if err := checkMarshalers(t); err != nil {
		return decoder{}, err
	}
	switch {
	case t == reflect.TypeFor[PublicKey]():
		return decoder{jsonscan.KindString, func(v jsonscan.Value, into reflect.Value) string {
			k, problem := parseSafeKey(v.Text)
			into.Set(reflect.ValueOf(k))
			return problem
		}}, nil
	case t == reflect.TypeFor[Amount]():
		return decoder{jsonscan.KindString, func(v jsonscan.Value, into reflect.Value) string {
			a, problem := parseAmountValue(v.Text, zero)
			into.Set(reflect.ValueOf(a))
			return problem
		}}, nil
	case isText(t):
		return decoder{jsonscan.KindString, readText}, nil
	}
	switch t.Kind() { //nolint:exhaustive // all others are not supported
	case reflect.String:
		return decoder{jsonscan.KindString, func(v jsonscan.Value, into reflect.Value) string {
			into.SetString(string(v.Text))
			return ""
		}}, nil
	case reflect.Bool:
		return decoder{jsonscan.KindBool, func(v jsonscan.Value, into reflect.Value) string {
			into.SetBool(string(v.Text) == "true")
			return ""
		}}, nil
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return decoder{jsonscan.KindNumber, readUint}, nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return decoder{jsonscan.KindNumber, readInt}, nil
	case reflect.Struct:
		layout, err := layoutAt(t, depth+1)
		return decoder{jsonscan.KindObject, func(v jsonscan.Value, into reflect.Value) string {
			f, err := newFields(v, "the value")
			if err == nil {
				readStruct(f, layout, into)
				err = f.Err()
			}
			if err != nil {
				return "is invalid: " + err.Error()
			}
			return ""
		}}, err
	case reflect.Slice:
		element, err := decoderOf(t.Elem(), false, depth+1)
		if err == nil && t.Elem().Kind() == reflect.Uint8 {
			err = errUnsupported // encoding/json would encode a []byte as a base64 string
		}
		return decoder{jsonscan.KindArray, func(v jsonscan.Value, into reflect.Value) string {
			return readSlice(v, into, element)
		}}, err
	}
	return decoder{}, fmt.Errorf("%s %w", t, errUnsupported)
}

func readText(v jsonscan.Value, into reflect.Value) string {
	u, _ := reflect.TypeAssert[encoding.TextUnmarshaler](into.Addr())
	// Pass a copy, so that a type that retains the bytes cannot modify the signed payload.
	if err := u.UnmarshalText(bytes.Clone(v.Text)); err != nil {
		return "is invalid: " + err.Error()
	}
	if t, ok := u.(*time.Time); ok {
		*t = t.UTC() // parsing picks the machine's local zone if the offset matches, which is nondeterministic
	}
	return ""
}

func readUint(v jsonscan.Value, into reflect.Value) string {
	n, ok := parsePlainUint64(v.Text)
	if !ok || into.OverflowUint(n) {
		return fmt.Sprintf("is not a plain integer from 0 to 2^%d-1", into.Type().Bits())
	}
	into.SetUint(n)
	return ""
}

func readInt(v jsonscan.Value, into reflect.Value) string {
	n, err := strconv.ParseInt(string(v.Text), 10, into.Type().Bits())
	if err != nil || strconv.FormatInt(n, 10) != string(v.Text) {
		return fmt.Sprintf("is not a plain integer from -2^%d to 2^%[1]d-1", into.Type().Bits()-1)
	}
	into.SetInt(n)
	return ""
}

func readSlice(v jsonscan.Value, into reflect.Value, element decoder) string {
	into.Set(reflect.MakeSlice(into.Type(), len(v.List), len(v.List)))
	for i := range v.List {
		e := v.List[i].Value
		if !e.HasKind(element.kind) {
			return fmt.Sprintf("has %s at index %d, expected %s", e.Kind, i, element.kind)
		}
		if problem := element.read(e, into.Index(i)); problem != "" {
			return fmt.Sprintf("has an element at index %d that %s", i, problem)
		}
	}
	return ""
}
