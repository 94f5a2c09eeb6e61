// Package mentions finds the accounts that an event's fields mention. Event streams and the SQL index share it, so that
// both select the same events for an account.
package mentions

import (
	"bytes"
	"iter"
)

// accountDigits is the length of an account in hex.
const accountDigits = 64

// Accounts yields every JSON string in fields that consists of 64 lower-case hex digits. The results alias fields.
func Accounts(fields []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for part := range bytes.SplitSeq(fields, []byte(`"`)) {
			if len(part) == accountDigits && len(bytes.Trim(part, "0123456789abcdef")) == 0 && !yield(part) {
				return
			}
		}
	}
}
