// Package output prints the results of commands to stdout and their remarks to stderr, escaping terminal control
// characters.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package output

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/terminal"
)

// Result prints the result of a command: value as JSON if asJSON is true, and the formatted text otherwise.
func Result(cmd *cobra.Command, asJSON bool, value any, format string, args ...any) error {
	if asJSON {
		return JSON(cmd, value)
	}
	return Text(cmd, format, args...)
}

// JSON prints v as one indented JSON value. It escapes terminal control characters, but not HTML.
func JSON(cmd *cobra.Command, v any) error {
	var text strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(v); err != nil {
		return err
	}
	return RawJSON(cmd, text.String())
}

// RawJSON prints text that is already encoded as JSON. It escapes the text like [JSON].
func RawJSON(cmd *cobra.Command, text string) error {
	var escaped strings.Builder
	escaped.Grow(len(text))
	for _, r := range text {
		if terminal.IsPrintable(r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) { // a \u escape is safe: JSON has such characters only in strings
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	_, err := io.WriteString(cmd.OutOrStdout(), escaped.String())
	return err
}

// Text prints formatted text to stdout. It replaces terminal control characters, because much of the text comes from
// remote nodes.
func Text(cmd *cobra.Command, format string, args ...any) error {
	_, err := io.WriteString(cmd.OutOrStdout(), terminal.Sanitize(fmt.Sprintf(format, args...)))
	return err
}

// Remark prints formatted text to stderr, replacing control characters like [Text]. Use it for anything that is not
// the command's result, such as a warning, a hint or the next step, so that a pipe receives only data. It ignores write
// errors, because a lost remark does not mean that the command has failed.
func Remark(cmd *cobra.Command, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); text != "" {
		cmd.PrintErr(terminal.Sanitize(text))
	}
}

// Count formats n with the singular or plural form of a noun, such as "1 block" or "2 blocks".
func Count[N ~int | ~uint64](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// Lines formats each string in texts as a separate line that starts with prefix.
func Lines(prefix string, texts []string) string {
	var out strings.Builder
	for _, text := range texts {
		out.WriteString(prefix + text + "\n")
	}
	return out.String()
}
