package sqlindex

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"strings"
)

// Limits on the JSON that is stored as is. Anyone can put JSON into a block that PostgreSQL rejects, such as a number
// with a million digits, and SQLite's JSON functions fail on deeply nested values. Without these limits, one such
// transaction would block the index forever, or break every query on the column. The chain limits the
// nesting of new events, but not of the events in blocks from format 7.
const (
	maxNesting  = 100
	maxDigits   = 1000
	maxExponent = 3 // number of digits in an exponent
)

// sanitizeText replaces NUL characters and invalid UTF-8, which PostgreSQL cannot store, with U+FFFD.
func sanitizeText(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\ufffd"), "\x00", "\ufffd")
}

// sanitizeJSON returns a JSON object from a chain.FinalBlock in a form that both databases accept. An object that is
// nested too deeply or contains oversized numbers is wrapped as a string: {"unreadable":"ORIGINAL JSON"}.
func sanitizeJSON(object []byte) string {
	if !withinJSONLimits(object) {
		wrapped, _ := json.Marshal(map[string]string{"unreadable": string(object)}) // strings always encode
		return string(wrapped)
	}
	return string(object)
}

// withinJSONLimits reports whether text, which must be valid JSON, stays within maxNesting, maxDigits and maxExponent.
func withinJSONLimits(text []byte) bool {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case c == '[' || c == '{':
			if depth++; depth > maxNesting {
				return false
			}
		case c == ']' || c == '}':
			depth--
		case c >= '0' && c <= '9':
			number := text[i : len(text)-len(bytes.TrimLeft(text[i:], "0123456789.eE+-"))]
			e := bytes.IndexAny(number, "eE")
			if len(number) > maxDigits || e >= 0 && len(bytes.TrimLeft(number[e+1:], "+-")) > maxExponent {
				return false
			}
			i += len(number) - 1
		}
	}
	return true
}

// textScanner scans a text column into an encoding.TextUnmarshaler, such as an amount, a key or a hash.
type textScanner struct{ into encoding.TextUnmarshaler }

// Scan implements sql.Scanner.
func (t textScanner) Scan(column any) error {
	value, ok := column.(string)
	if !ok {
		return fmt.Errorf("column has type %T, want string", column)
	}
	return t.into.UnmarshalText([]byte(value))
}
