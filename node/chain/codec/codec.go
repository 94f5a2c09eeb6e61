// Package codec contains the encoding and validation helpers that packages chain and statemachine share with the
// modules. Their results affect state roots and rejection messages.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package codec

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// MaxNameBytes bounds the names of assets, chains, versions and Apps.
const MaxNameBytes = 64

var (
	compactOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))
	exactOptions   = jsonv2.JoinOptions(compactOptions,
		jsontext.AllowInvalidUTF8(false), jsontext.AllowDuplicateNames(false))
)

// CompactJSON encodes v as [json.Marshal] does, but without HTML escapes. It replaces invalid UTF-8 in a string with
// U+FFFD, so use [ExactJSON] for data that an App signs or stores.
func CompactJSON(v any) ([]byte, error) { return jsonv2.Marshal(v, compactOptions) }

// ExactJSON is like [CompactJSON], but returns an error for:
//
//   - Invalid UTF-8, or an unpaired surrogate in raw JSON. Replacing them would lose data, and the encoding of the
//     replacement has changed between versions of Go. It cannot see a replacement that a custom marshaler makes.
//   - An object with duplicate names. Different keys of a Go map can encode to one name, and would be in random order.
func ExactJSON(v any) ([]byte, error) {
	text, err := jsonv2.Marshal(v, exactOptions)
	if err == nil {
		return text, nil
	}
	// The encoder has no distinct error for invalid UTF-8, so see whether allowing it helps.
	if _, err := jsonv2.Marshal(v, exactOptions, jsontext.AllowInvalidUTF8(true)); err != nil {
		return nil, err
	}
	return nil, errors.New("a string is not valid UTF-8, for example because it was truncated inside a character")
}

// MaxStoredDepth is how deeply the objects and arrays of an event or a map value may be nested. It is far below the
// limits of common JSON decoders, because responses and exports nest these values further.
const MaxStoredDepth = 64

// CheckStoredJSON returns an error if text, the output of [ExactJSON], is nested more than [MaxStoredDepth] levels
// deep. Nodes or clients might be unable to decode it.
func CheckStoredJSON(text []byte) error {
	if bytes.Count(text, []byte("{"))+bytes.Count(text, []byte("[")) <= MaxStoredDepth {
		return nil // the usual case needs no scan
	}
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++ // skip the escaped character
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			if depth++; depth > MaxStoredDepth {
				return fmt.Errorf("the JSON is nested more than %d levels deep", MaxStoredDepth)
			}
		case c == '}' || c == ']':
			depth--
		}
	}
	return nil
}

// PrefixEnd returns the least key that is above all keys with a prefix, nil if there is none.
func PrefixEnd(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b != 0xff {
			return append(slices.Clone(prefix[:i]), b+1)
		}
	}
	return nil
}

// ValidName reports whether s has 1 to 64 characters that need no escaping anywhere.
func ValidName(s string) bool {
	if len(s) == 0 || len(s) > MaxNameBytes {
		return false
	}
	for _, c := range []byte(s) {
		switch {
		case c >= 'A' && c <= 'Z', c >= 'a' && c <= 'z', c >= '0' && c <= '9', strings.IndexByte("._:/-", c) >= 0:
		default:
			return false
		}
	}
	return true
}

// Quote shortens and quotes input for an error message.
func Quote(text []byte) string {
	const maxLen = 32
	if len(text) > maxLen {
		return fmt.Sprintf("%q...", text[:maxLen])
	}
	return fmt.Sprintf("%q", text)
}

// CutShortBytes takes a length byte and that many bytes, at most longest, from the front of data.
func CutShortBytes(data []byte, maxLen int) (taken, rest []byte, ok bool) {
	if len(data) == 0 {
		return nil, nil, false
	}
	n := int(data[0])
	if n > maxLen || n > len(data)-1 {
		return nil, nil, false
	}
	return data[1 : 1+n], data[1+n:], true
}
