// Package terminal keeps the bytes of clients and of other machines from controlling the terminal of an operator.
package terminal

import (
	"strings"
	"unicode"
)

// IsPrintable reports whether a character only prints itself, or is a line feed or a tab.
func IsPrintable(r rune) bool { return r == '\n' || r == '\t' || unicode.IsGraphic(r) }

// Printable replaces all other characters by question marks.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !IsPrintable(r) {
			return '?'
		}
		return r
	}, text)
}

// LogMessage is the FormatMessage of a zerolog.ConsoleWriter, which by itself quotes only the fields.
func LogMessage(message any) string {
	text, _ := message.(string)
	return Printable(text)
}
