package index

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"strings"
)

// Anybody can put JSON into a block that PostgreSQL refuses, such as a number of a million digits. SQLite's JSON
// functions fail on deep nesting. Stored as it is, one such transaction would stop the index for ever, or break every
// query over the column.
const (
	maxNesting  = 100
	maxDigits   = 1000
	maxExponent = 3 // digits
)

// storableText replaces the characters that PostgreSQL has no place for by U+FFFD.
func storableText(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\ufffd"), "\x00", "\ufffd")
}

// storableJSON returns a JSON object of a chain.FinalBlock in a form that both databases take. An object with too deep
// nesting or too large numbers becomes {"unreadable":"ITS TEXT"}.
func storableJSON(object []byte) string {
	if !withinBounds(object) {
		wrapped, _ := json.Marshal(map[string]string{"unreadable": string(object)}) // strings always encode
		return string(wrapped)
	}
	return string(object)
}

// withinBounds reports whether the nesting and the numbers of valid JSON are within the bounds.
func withinBounds(text []byte) bool {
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

// asText scans a column into a value that reads its text form, such as an amount, a key or a hash.
type asText struct{ into encoding.TextUnmarshaler }

// Scan implements sql.Scanner.
func (t asText) Scan(column any) error {
	value, ok := column.(string)
	if !ok {
		return fmt.Errorf("%T is no text", column)
	}
	return t.into.UnmarshalText([]byte(value))
}
