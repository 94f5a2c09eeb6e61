// Package textfile reads the text files that people write and edit, such as configs, keys and tokens.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package textfile

import (
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode removes a byte-order mark from data, and converts UTF-16 to UTF-8. Data without a mark stays as it is.
func Decode(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // invalid input is replaced, not reported
	return text
}

// Read is [os.ReadFile] followed by [Decode].
func Read(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	return Decode(data), err
}

// FirstLine returns the first line of a file or a variable that holds a secret, without surrounding white space.
func FirstLine(data []byte) string {
	line, _, _ := strings.Cut(string(Decode(data)), "\n")
	return strings.TrimSpace(line)
}

// TrimLines removes the white space around each line, which pasting tends to add, and drops the empty lines.
func TrimLines(data []byte) []byte {
	var text []byte
	for line := range strings.Lines(string(Decode(data))) {
		if line = strings.TrimSpace(line); line != "" {
			text = append(append(text, line...), '\n')
		}
	}
	return text
}
