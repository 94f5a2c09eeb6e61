package chain

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/baton-ha/baton/node/internal/codec"
)

// This file converts between encoded map keys and their JSON form, which FORMAT.md specifies. The JSON form lists a
// key's fields by position and ignores custom marshalers, so it depends only on the key type that the state records.
// Field names are not in the state, and a verifier that relied on them could be told to swap two fields.

// ErrBadMapKey is returned for a key that does not match the key type of a [Map].
var ErrBadMapKey = errors.New("invalid key")

// FormatMapKey returns the JSON form of a [Map] key, such as "A1" for a string or ["gold",7] for a struct with two
// fields. It returns [ErrBadMapKey] if the type of key is not a supported key type.
func FormatMapKey(key any) (json.RawMessage, error) {
	if key == nil {
		return nil, fmt.Errorf("%w: nil cannot be used in a key", ErrBadMapKey)
	}
	l, err := keyLayoutOf(reflect.TypeOf(key))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadMapKey, err)
	}
	return l.format(l.encode(nil, key)), nil
}

// format returns the JSON form of an encoded key without its prefix, or nil if data is malformed.
func (l keyLayout) format(data []byte) json.RawMessage {
	fields := make([]any, len(l))
	for i := range l {
		own, rest, ok := l[i].cut(data)
		if !ok {
			return nil
		}
		fields[i], data = l[i].format(own), rest
	}
	if len(data) > 0 {
		return nil
	}
	var key any = fields
	if len(l) == 1 {
		key = fields[0]
	}
	text, _ := codec.CompactJSON(key) // strings, bools and integers can always be encoded
	return text
}

// format decodes one field into a value for encoding/json.
func (f *keyField) format(data []byte) any {
	if f.kind == keyBytes {
		return hex.EncodeToString(data)
	}
	v := reflect.New(f.kind.widestType()).Elem()
	f.set(v, data)
	switch field := v.Interface().(type) {
	case time.Time:
		return field.Format(time.RFC3339Nano)
	case string:
		if !utf8.ValidString(field) {
			return map[string]string{"hex": hex.EncodeToString([]byte(field))}
		}
	}
	return v.Interface()
}

// widestType returns a Go type that can represent every field of this kind. It returns nil for byte arrays and unknown
// kinds.
func (k keyKind) widestType() reflect.Type {
	switch k {
	case keyString:
		return reflect.TypeFor[string]()
	case keyBool:
		return reflect.TypeFor[bool]()
	case keyInt:
		return reflect.TypeFor[int64]()
	case keyUint:
		return reflect.TypeFor[uint64]()
	case keyAmount:
		return reflect.TypeFor[Amount]()
	case keyTime:
		return reflect.TypeFor[time.Time]()
	default:
		return nil
	}
}

// splitKey returns the fields of a key in JSON form, each as unquoted text. A text that does not start like a JSON
// string, array or object is a single field, so that users can type A1 instead of "A1".
func splitKey(text string) ([]string, error) {
	if strings.IndexAny(text, `"[{`) != 0 {
		return []string{text}, nil
	}
	if !json.Valid([]byte(text)) {
		return nil, errors.New("not valid JSON")
	}
	elements := []json.RawMessage{json.RawMessage(text)}
	if text[0] == '[' {
		if err := json.Unmarshal([]byte(text), &elements); err != nil {
			return nil, err
		}
	}
	fields := make([]string, len(elements))
	for i, element := range elements {
		var ok bool
		if fields[i], ok = unquoteField(element); !ok {
			return nil, errors.New("want a string, a number, a bool or an array of these")
		}
	}
	return fields, nil
}

func unquoteField(element json.RawMessage) (text string, ok bool) {
	switch element[0] {
	case '"':
		err := json.Unmarshal(element, &text)
		return text, err == nil
	case '{':
		var object map[string]string
		if json.Unmarshal(element, &object) != nil || len(object) != 1 {
			return "", false
		}
		data, err := hex.DecodeString(object["hex"])
		return string(data), err == nil && len(data) > 0
	case '[', 'n':
		return "", false
	}
	return string(element), true
}

// parse returns prefix followed by the encoding of a key in JSON form. It returns [ErrBadMapKey] for an invalid key.
func (l keyLayout) parse(prefix []byte, text string) ([]byte, error) {
	fields, err := splitKey(text)
	if err != nil {
		return nil, l.badKeyError(text, err.Error())
	}
	if len(fields) != len(l) {
		return nil, l.badKeyError(text, fmt.Sprintf("want a JSON array of length %d", len(l)))
	}
	buf := slices.Clip(prefix)
	for i, field := range fields {
		v, want, ok := l[i].parse(field)
		if !ok {
			return nil, l.badKeyError(text, codec.Quote([]byte(field))+" is not "+want)
		}
		buf = l[i].append(buf, reflect.ValueOf(v))
	}
	return buf, nil
}

func (l keyLayout) badKeyError(text, problem string) error {
	return fmt.Errorf("%w %.80s for the key type %s: %s", ErrBadMapKey, text, l, problem)
}

// parse converts the text of one field to a value for append. want describes the valid texts.
func (f *keyField) parse(text string) (v any, want string, ok bool) {
	switch f.kind {
	case keyBool:
		return text == "true", "true or false", text == "true" || text == "false"
	case keyInt:
		n, err := strconv.ParseInt(text, 10, 64)
		return n, "a 64-bit integer", err == nil && strconv.FormatInt(n, 10) == text
	case keyUint:
		n, err := strconv.ParseUint(text, 10, 64)
		return n, "an unsigned 64-bit integer", err == nil && strconv.FormatUint(n, 10) == text
	case keyBytes:
		data, err := hex.DecodeString(strings.TrimPrefix(text, "0x"))
		return data, fmt.Sprintf("%d hex digits", 2*f.size), err == nil && len(data) == f.size
	case keyAmount:
		a, err := ParseAmount(text)
		return a, "an amount in decimal digits", err == nil
	case keyTime:
		t, err := time.Parse(time.RFC3339Nano, text)
		return t, "a time such as 2026-01-02T15:04:05Z", err == nil
	default:
		return text, "a string", true
	}
}

// keyLayoutOfSchema returns the key layout in a map's stored schema, such as "key (string, uint desc), index …". The
// layout has no Go types, so it supports only parse and format.
func keyLayoutOfSchema(schema string) (l keyLayout, ok bool) {
	list, _, _ := strings.Cut(strings.TrimPrefix(schema, "key ("), ")")
	for name := range strings.SplitSeq(list, ", ") {
		name, descending := strings.CutSuffix(name, " desc")
		if t := keyKind(name).widestType(); t != nil {
			field, _ := keyLayoutOf(t) // these types are valid keys
			l = append(l, keyField{kind: field[0].kind, size: field[0].size, descending: descending})
		} else if size, err := strconv.ParseUint(strings.TrimPrefix(name, string(keyBytes)), 10, 16); err == nil {
			l = append(l, keyField{kind: keyBytes, size: int(size), descending: descending})
		}
	}
	return l, strings.HasPrefix(schema, "key "+l.String()) // false if the loop has skipped an unknown type
}
