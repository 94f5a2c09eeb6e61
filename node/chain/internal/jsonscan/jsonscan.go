// Package jsonscan is the strict JSON parser for transaction payloads, messages and genesis files.
//
// Every node must agree on exactly which payloads are valid, so this package is part of consensus: a change that
// accepts or rejects different input, or that changes the output of [Value.AppendCanonical], can fork a chain.
// reference/formats.md specifies the rules. [Limits] bounds the memory that untrusted input can use.
package jsonscan

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/baton-ha/baton/node/chain/codec"
)

// Kind is the type of a JSON value.
type Kind uint8

// The kinds of JSON values. Zero is invalid.
const (
	kindNull Kind = iota + 1
	KindBool
	KindNumber
	KindString
	KindArray
	KindObject
)

// String describes the kind for an error message, for example "a string".
func (k Kind) String() string {
	switch k {
	case kindNull:
		return "null"
	case KindBool:
		return "a boolean"
	case KindNumber:
		return "a number"
	case KindString:
		return "a string"
	case KindArray:
		return "an array"
	case KindObject:
		return "an object"
	}
	return "nothing"
}

// Value is a parsed JSON value. Its Text aliases the input, unless it is a string that contains escapes.
type Value struct {
	Kind Kind
	Text []byte  // content of a string, or a number or boolean as written
	List []Field // an object's fields, or an array's elements with nil names
}

// Field is a field of an object.
type Field struct {
	Name  []byte
	Value Value
}

// AppendCanonical appends the value as canonical JSON: no whitespace, sorted fields and minimal escaping.
func (v Value) AppendCanonical(dst []byte) []byte {
	switch v.Kind {
	case kindNull:
		return append(dst, "null"...)
	case KindBool, KindNumber:
		return append(dst, v.Text...)
	case KindString:
		return appendCanonicalString(dst, v.Text)
	case KindArray, KindObject:
		ends, list := "[]", v.List
		if v.Kind == KindObject {
			ends, list = "{}", slices.SortedFunc(slices.Values(v.List), func(a, b Field) int {
				return bytes.Compare(a.Name, b.Name)
			})
		}
		dst = append(dst, ends[0])
		for i := range list {
			if i > 0 {
				dst = append(dst, ',')
			}
			if v.Kind == KindObject {
				dst = append(appendCanonicalString(dst, list[i].Name), ':')
			}
			dst = list[i].Value.AppendCanonical(dst)
		}
		return append(dst, ends[1])
	}
	return dst
}

func appendCanonicalString(dst, text []byte) []byte {
	dst = append(dst, '"')
	for _, c := range text {
		switch {
		case c == '"' || c == '\\':
			dst = append(dst, '\\', c)
		case c < ' ':
			dst = fmt.Appendf(dst, "\\u%04x", c)
		default:
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}

// Limits restricts the complexity of a JSON document, to bound the scanner's memory use.
type Limits struct {
	Depth  int // depth of nested objects and arrays
	Values int // total number of values
}

// escapeExcess is the number of bytes by which the escape \u0041 is longer than the letter A.
const escapeExcess = 5

// inlineFields is the number of object fields or array elements that the scanner can collect on the stack, before
// copying them into the result.
const inlineFields = 6

// ErrSyntax is returned for input that is not valid JSON, or that contains a duplicate field name.
var ErrSyntax = errors.New("not valid JSON")

// scanner is a strict JSON parser. It accepts RFC 8259 without extensions, and rejects invalid UTF-8, unpaired
// surrogates, duplicate field names (compared after unescaping) and trailing data. All nodes must agree on exactly
// which payloads are valid, so it does not rely on a library whose behavior could change.
type scanner struct {
	in      []byte
	pos     int
	limits  Limits
	values  int // values seen so far
	padding int // redundant bytes seen so far, see [ScanWithPadding]

	streamed  string      // see [ScanStreaming]
	each      func(Field) // nil unless the scan streams an object
	streaming bool        // the scanner is inside the streamed object
}

// Scan parses one JSON document. The result shares memory with in, which must not be modified.
func Scan(in []byte, l Limits) (Value, error) {
	v, _, err := ScanWithPadding(in, l)
	return v, err
}

// ScanWithPadding is like [Scan], but also returns the number of padding bytes. Padding is whitespace outside
// strings, plus [escapeExcess] bytes for each \u escape of an ASCII letter or digit, which no JSON encoder would
// produce.
func ScanWithPadding(in []byte, l Limits) (Value, int, error) {
	s := scanner{in: in, limits: l}
	return s.scan()
}

// ScanStreaming is like [Scan], for a document that consists mostly of one object, the top-level field with the given
// name. It passes that object's fields to each, and leaves the object empty in the result. The caller must check those
// fields for duplicates.
func ScanStreaming(in []byte, l Limits, name string, each func(Field)) (Value, error) {
	s := scanner{in: in, limits: l, streamed: name, each: each}
	v, _, err := s.scan()
	return v, err
}

func (s *scanner) scan() (Value, int, error) {
	if !utf8.Valid(s.in) {
		return Value{}, 0, fmt.Errorf("%w: not UTF-8", ErrSyntax)
	}
	v, err := s.parseValue(0)
	if err != nil {
		return Value{}, 0, err
	}
	s.skipSpace()
	if s.pos != len(s.in) {
		return Value{}, 0, s.errorf("unexpected data after the value")
	}
	return v, s.padding, nil
}

func (s *scanner) errorf(format string, args ...any) error {
	return &SyntaxError{Offset: s.pos, Problem: fmt.Sprintf(format, args...)}
}

// SyntaxError is an [ErrSyntax] at a known position in the input.
type SyntaxError struct {
	Offset  int
	Problem string
}

func (e *SyntaxError) Error() string {
	return fmt.Sprintf("%v: byte %d: %s", ErrSyntax, e.Offset, e.Problem)
}

// Unwrap returns [ErrSyntax].
func (e *SyntaxError) Unwrap() error { return ErrSyntax }

func (s *scanner) skipSpace() {
	for s.pos < len(s.in) {
		switch s.in[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
			s.padding++
		default:
			return
		}
	}
}

// peek returns the next byte, or 0 at the end. No JSON value starts with 0.
func (s *scanner) peek() byte {
	if s.pos < len(s.in) {
		return s.in[s.pos]
	}
	return 0
}

func (s *scanner) parseValue(depth int) (Value, error) {
	s.skipSpace()
	if s.values++; s.values > s.limits.Values {
		return Value{}, fmt.Errorf("the JSON exceeds the limit of %d values at byte %d of %d "+
			"(every object, array, string, number, boolean and null counts)", s.limits.Values, s.pos, len(s.in))
	}
	switch c := s.peek(); {
	case c == '"':
		text, err := s.parseString()
		return Value{Kind: KindString, Text: text}, err
	case c == '{' || c == '[':
		if depth == s.limits.Depth {
			return Value{}, fmt.Errorf("the JSON exceeds the limit of %d levels of nesting at byte %d", depth, s.pos)
		}
		if c == '{' {
			return s.parseObject(depth + 1)
		}
		return s.parseArray(depth + 1)
	case c == '-' || (c >= '0' && c <= '9'):
		text, err := s.parseNumber()
		return Value{Kind: KindNumber, Text: text}, err
	}
	for _, w := range []struct {
		word string
		kind Kind
	}{{"true", KindBool}, {"false", KindBool}, {"null", kindNull}} {
		if rest := s.in[s.pos:]; len(rest) >= len(w.word) && string(rest[:len(w.word)]) == w.word {
			s.pos += len(w.word)
			return Value{Kind: w.kind, Text: rest[:len(w.word)]}, nil
		}
	}
	return Value{}, s.errorf("expected a value")
}

func (s *scanner) parseObject(depth int) (Value, error) {
	s.pos++
	list := make([]Field, 0, inlineFields)
	s.skipSpace()
	if s.peek() == '}' {
		s.pos++
		return Value{Kind: KindObject}, nil
	}
	for {
		s.skipSpace()
		if s.peek() != '"' {
			return Value{}, s.errorf("expected a field name")
		}
		name, err := s.parseString()
		if err != nil {
			return Value{}, err
		}
		s.skipSpace()
		if s.peek() != ':' {
			return Value{}, s.errorf("expected ':'")
		}
		s.pos++
		if s.each != nil && depth == 1 {
			s.streaming = string(name) == s.streamed
		}
		v, err := s.parseValue(depth)
		if err != nil {
			return Value{}, err
		}
		if s.streaming && depth == 2 {
			s.each(Field{Name: name, Value: v})
		} else {
			list = append(list, Field{Name: name, Value: v})
		}
		done, err := s.consumeSeparator('}')
		if err != nil {
			return Value{}, err
		}
		if done {
			break
		}
	}
	if name, twice := findDuplicate(list); twice {
		return Value{}, fmt.Errorf("%w: field %s is repeated", ErrSyntax, codec.Quote(name))
	}
	return Value{Kind: KindObject, List: slices.Clone(list)}, nil
}

func (s *scanner) parseArray(depth int) (Value, error) {
	s.pos++
	list := make([]Field, 0, inlineFields)
	s.skipSpace()
	if s.peek() == ']' {
		s.pos++
		return Value{Kind: KindArray}, nil
	}
	for {
		v, err := s.parseValue(depth)
		if err != nil {
			return Value{}, err
		}
		list = append(list, Field{Value: v})
		done, err := s.consumeSeparator(']')
		if err != nil {
			return Value{}, err
		}
		if done {
			return Value{Kind: KindArray, List: slices.Clone(list)}, nil
		}
	}
}

// consumeSeparator consumes either a comma or the closing bracket, and reports whether it was the closing bracket.
func (s *scanner) consumeSeparator(closing byte) (bool, error) {
	s.skipSpace()
	switch s.peek() {
	case closing:
		s.pos++
		return true, nil
	case ',':
		s.pos++
		return false, nil
	}
	return false, s.errorf("expected ',' or %q", closing)
}

// findDuplicate returns a field name that occurs more than once in list, if there is one.
func findDuplicate(list []Field) ([]byte, bool) {
	const few = 32
	if len(list) <= few {
		for i := range list {
			for j := range i {
				if bytes.Equal(list[i].Name, list[j].Name) {
					return list[i].Name, true
				}
			}
		}
		return nil, false
	}
	seen := make(map[string]struct{}, len(list))
	for i := range list {
		if _, ok := seen[string(list[i].Name)]; ok {
			return list[i].Name, true
		}
		seen[string(list[i].Name)] = struct{}{}
	}
	return nil, false
}

// parseNumber reads a number and returns it as written.
func (s *scanner) parseNumber() ([]byte, error) {
	from := s.pos
	if s.peek() == '-' {
		s.pos++
	}
	switch {
	case s.peek() == '0':
		s.pos++
	case !s.skipDigits():
		return nil, s.errorf("expected a digit")
	}
	if s.peek() == '.' {
		s.pos++
		if !s.skipDigits() {
			return nil, s.errorf("expected a digit")
		}
	}
	if c := s.peek(); c == 'e' || c == 'E' {
		s.pos++
		if c := s.peek(); c == '+' || c == '-' {
			s.pos++
		}
		if !s.skipDigits() {
			return nil, s.errorf("expected a digit")
		}
	}
	return s.in[from:s.pos:s.pos], nil
}

// skipDigits skips digits and reports whether there were any.
func (s *scanner) skipDigits() bool {
	from := s.pos
	for c := s.peek(); c >= '0' && c <= '9'; c = s.peek() {
		s.pos++
	}
	return s.pos > from
}

// parseString reads a string and returns its unescaped content.
func (s *scanner) parseString() ([]byte, error) {
	s.pos++
	from := s.pos
	for i, c := range s.in[from:] {
		if c == '"' {
			s.pos = from + i + 1
			return s.in[from : from+i : from+i], nil
		}
		if c == '\\' || c < 0x20 {
			s.pos = from + i
			return s.parseEscapedString(from)
		}
	}
	s.pos = len(s.in)
	return nil, s.errorf("unterminated string")
}

// parseEscapedString is the slow path of parseString. It reads the rest of a string that starts at offset from, and
// whose first escape or control character is at s.pos.
func (s *scanner) parseEscapedString(from int) ([]byte, error) {
	out := append([]byte(nil), s.in[from:s.pos]...)
	for s.pos < len(s.in) {
		c := s.in[s.pos]
		switch {
		case c == '"':
			s.pos++
			return out, nil
		case c < 0x20:
			return nil, s.errorf("control character in a string")
		case c != '\\':
			out = append(out, c)
			s.pos++
			continue
		}
		s.pos++
		switch c := s.peek(); c {
		case '"', '\\', '/':
			out = append(out, c)
		case 'b':
			out = append(out, '\b')
		case 'f':
			out = append(out, '\f')
		case 'n':
			out = append(out, '\n')
		case 'r':
			out = append(out, '\r')
		case 't':
			out = append(out, '\t')
		case 'u':
			r, err := s.parseUnicodeEscape()
			if err != nil {
				return nil, err
			}
			if r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z' {
				s.padding += escapeExcess
			}
			out = utf8.AppendRune(out, r)
			continue
		default:
			return nil, s.errorf("unknown escape")
		}
		s.pos++
	}
	return nil, s.errorf("unterminated string")
}

// parseUnicodeEscape reads the "uXXXX" escape at s.pos. If that is a surrogate, it also reads the second half of the
// pair.
func (s *scanner) parseUnicodeEscape() (rune, error) {
	first, ok := s.parseHex4()
	if !ok {
		return 0, s.errorf("bad \\u escape")
	}
	if !utf16.IsSurrogate(first) {
		return first, nil
	}
	if s.peek() == '\\' {
		s.pos++
		if second, ok := s.parseHex4(); ok {
			if r := utf16.DecodeRune(first, second); r != utf8.RuneError {
				return r, nil
			}
		}
	}
	return 0, s.errorf("unpaired surrogate")
}

// parseHex4 reads "u" and four hex digits.
func (s *scanner) parseHex4() (rune, bool) {
	if len(s.in)-s.pos < 5 || s.in[s.pos] != 'u' {
		return 0, false
	}
	var r rune
	for _, c := range s.in[s.pos+1 : s.pos+5] {
		switch {
		case c >= '0' && c <= '9':
			c -= '0'
		case c >= 'a' && c <= 'f':
			c -= 'a' - 10
		case c >= 'A' && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, false
		}
		r = r<<4 | rune(c)
	}
	s.pos += 5
	return r, true
}

// HasKind reports whether v is of the given kind. null counts as an empty array, because encoding/json encodes a nil
// slice as null.
func (v *Value) HasKind(kind Kind) bool {
	return v.Kind == kind || v.Kind == kindNull && kind == KindArray
}
