// Package strictjson decodes JSON into Go values, and rejects input that encoding/json would silently accept: unknown
// and duplicate keys, keys that differ in case, null values, trailing data, invalid UTF-8, unpaired surrogates and deep
// nesting.
//
// The target type may be built from structs without embedded fields, maps, slices, strings, booleans, integers, and
// types that implement UnmarshalJSON or UnmarshalText. A returned error lists every problem, each with the full path
// of its key.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package strictjson

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var (
	// ErrUnknownKey is returned when a JSON object contains a key that matches no field of the target struct.
	ErrUnknownKey = errors.New("unknown key")
	// ErrDuplicateKey is returned when a JSON object contains the same key twice.
	ErrDuplicateKey = errors.New("duplicate key")
)

const (
	maxDepth    = 16
	maxProblems = 32
)

// escape matches a surrogate pair, an unpaired surrogate (as its only group), or the start of any other JSON escape.
var escape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.`)

// TypeNamer is implemented by types that supply their own description for error messages, such as "a duration".
type TypeNamer interface{ JSONTypeName() string }

// Decode checks data with [Check] and decodes it into v, which must be a pointer.
func Decode(data []byte, v any) error {
	if err := Check(data, reflect.TypeOf(v).Elem()); err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// Check returns all problems that would prevent decoding data into a value of type typ, joined into one error. If
// typ is nil, the value may have any type.
func Check(data []byte, typ reflect.Type) error {
	if !utf8.Valid(data) {
		return errors.New("not UTF-8 text")
	}
	if !json.Valid(data) { // json.Decoder.Token does not report the position
		var syntax *json.SyntaxError
		if err := json.Unmarshal(data, new(json.RawMessage)); errors.As(err, &syntax) {
			return fmt.Errorf("line %d: not JSON: %w", lineAt(data, syntax.Offset), err)
		}
		return errors.New("not JSON")
	}
	for _, match := range escape.FindAllSubmatchIndex(data, -1) {
		if from, to := match[2], match[3]; from >= 0 { // encoding/json would decode it as U+FFFD
			return fmt.Errorf("line %d: unpaired surrogate %s", lineAt(data, int64(from)), data[from:to])
		}
	}
	c := checker{dec: json.NewDecoder(bytes.NewReader(data))}
	c.dec.UseNumber()
	if err := c.checkValue(typ, "", 0); err != nil {
		c.problems = append(c.problems, err)
	}
	return errors.Join(c.problems...)
}

func lineAt(data []byte, offset int64) int {
	return 1 + bytes.Count(data[:min(offset, int64(len(data)))], []byte("\n"))
}

// checker walks the tokens of a syntactically valid JSON document. It collects type mismatches and similar problems
// without stopping. The walk is aborted only if one of its methods returns an error.
type checker struct {
	dec      *json.Decoder
	problems []error
}

func (c *checker) addProblem(path, format string, args ...any) {
	if len(c.problems) < maxProblems {
		c.problems = append(c.problems, fmt.Errorf("%s: "+format, append([]any{path}, args...)...))
	}
}

// checkValue checks the next value against typ. A nil typ accepts anything.
func (c *checker) checkValue(typ reflect.Type, path string, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("%s: nested deeper than %d levels", nameOf(path), maxDepth)
	}
	if typ != nil && reflect.PointerTo(typ).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		typ = nil // the type's UnmarshalJSON validates the value
	}
	tok, err := c.dec.Token()
	if err != nil {
		return err
	}
	switch tok {
	case json.Delim('{'):
		if typ != nil && typ.Kind() != reflect.Struct && typ.Kind() != reflect.Map {
			c.addProblem(nameOf(path), "want %s, got an object", TypeName(typ))
			typ = nil
		}
		return c.checkObject(typ, path, depth)
	case json.Delim('['):
		var elem reflect.Type
		if typ != nil {
			if typ.Kind() == reflect.Slice {
				elem = typ.Elem()
			} else {
				c.addProblem(nameOf(path), "want %s, got an array", TypeName(typ))
			}
		}
		for i := 0; c.dec.More(); i++ {
			if err := c.checkValue(elem, path+"["+strconv.Itoa(i)+"]", depth+1); err != nil {
				return err
			}
		}
		_, err := c.dec.Token()
		return err
	}
	if typ != nil {
		if err := checkScalar(typ, tok); err != nil {
			c.addProblem(nameOf(path), "%w", err)
		}
	}
	return nil
}

func (c *checker) checkObject(typ reflect.Type, path string, depth int) error {
	seen := map[string]bool{}
	for c.dec.More() {
		tok, err := c.dec.Token()
		if err != nil {
			return err
		}
		key, _ := tok.(string)
		full := key
		if path != "" {
			full = path + "." + key
		}
		if seen[key] {
			c.addProblem(full, "%w", ErrDuplicateKey)
		}
		seen[key] = true
		var field reflect.Type
		if typ != nil && typ.Kind() == reflect.Map {
			field = typ.Elem()
		} else if typ != nil {
			f, ok := fieldByKey(typ, key)
			if !ok {
				c.addProblem(full, "%w; valid keys are %s", ErrUnknownKey, strings.Join(keysOf(typ), ", "))
			} else {
				field = f
			}
		}
		if err := c.checkValue(field, full, depth+1); err != nil {
			return err
		}
	}
	_, err := c.dec.Token()
	return err
}

// checkScalar returns an error if tok cannot be decoded into typ without loss.
func checkScalar(typ reflect.Type, tok json.Token) error {
	if tok == nil {
		return fmt.Errorf("want %s, got null", TypeName(typ))
	}
	if u, ok := reflect.TypeAssert[encoding.TextUnmarshaler](reflect.New(typ)); ok {
		text, isText := tok.(string)
		if !isText {
			return fmt.Errorf("want %s, got %v", TypeName(typ), tok)
		}
		return u.UnmarshalText([]byte(text))
	}
	ok := false
	switch typ.Kind() { //nolint:exhaustive // see the package comment
	case reflect.String:
		_, ok = tok.(string)
	case reflect.Bool:
		_, ok = tok.(bool)
	case reflect.Int, reflect.Int64, reflect.Uint64:
		if n, isNumber := tok.(json.Number); isNumber {
			ok = json.Unmarshal([]byte(n), reflect.New(typ).Interface()) == nil
		}
	}
	if !ok {
		if text, isText := tok.(string); isText {
			if strings.ContainsAny(text, "/@") { // do not echo a URL: it may contain a password or API key
				return fmt.Errorf("want %s, got a string", TypeName(typ))
			}
			return fmt.Errorf("want %s, got the string %q", TypeName(typ), text)
		}
		return fmt.Errorf("want %s, got %v", TypeName(typ), tok)
	}
	return nil
}

// TypeName describes the JSON values that typ accepts, such as "a string", for use in error messages.
func TypeName(typ reflect.Type) string {
	if n, ok := reflect.TypeAssert[TypeNamer](reflect.New(typ)); ok {
		return n.JSONTypeName()
	}
	switch typ.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Int64, reflect.Uint64:
		return "a whole number"
	case reflect.Slice:
		return "an array"
	default:
		return "an object"
	}
}

func nameOf(path string) string {
	if path == "" {
		return "top-level value"
	}
	return path
}

// fieldByKey returns the type of the struct field whose key is exactly key.
func fieldByKey(typ reflect.Type, key string) (reflect.Type, bool) {
	for f := range typ.Fields() {
		if HasKey(f) && KeyOf(f) == key {
			return f.Type, true
		}
	}
	return nil, false
}

func keysOf(typ reflect.Type) []string {
	var keys []string
	for f := range typ.Fields() {
		if HasKey(f) {
			keys = append(keys, KeyOf(f))
		}
	}
	return keys
}

// HasKey reports whether a struct field appears in JSON, that is, whether it is exported and its tag is not "-".
func HasKey(f reflect.StructField) bool { return f.IsExported() && KeyOf(f) != "-" }

// KeyOf returns the JSON key of a struct field, which is the name in its json tag.
func KeyOf(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}
